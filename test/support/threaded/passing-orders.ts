// Orders that run in a thread, and pass on the error of a payment service in the main thread.
import { z } from 'zod';
import { Client, defineService, passOn } from '../../../src/index.ts';

const Declined = z.object({ kind: z.literal('declined') });
const Fraud = z.object({ kind: z.literal('fraud') });
const method = { input: z.enum(['declined', 'fraud']), output: z.string() };

export const payments = defineService('Payments', { charge: method }, { error: z.union([Declined, Fraud]) });
export const orders = defineService('Orders', { place: method }, { error: Declined });

export default function load({ address, ca }) {
  const client = payments.client(new Client(address, { ca, transport: 'tls' }));
  return orders.implement({ place: (kind, context) => client.charge(kind, context.callOptions()).catch(passOn) });
}
