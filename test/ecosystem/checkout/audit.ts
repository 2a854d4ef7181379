// Compares the books of examples/checkout: those of the bank, the carrier and the mail provider.
import type { RedisServer } from '../jobs/redis-server.ts';

/** The entries of each book, by the order's id. An empty entry only refuses a later step. */
export interface Books {
  readonly charges: Record<string, { receipt?: string; cardToken?: string; user?: string }>;
  readonly refunds: Record<string, { receipt: string }>;
  readonly parcels: Record<string, { parcel?: string }>;
  readonly mails: Record<string, { text: string; user?: string }>;
}

export const SHIPPED_MAIL = 'Your order is on its way';
export const REFUNDED_MAIL = 'We have refunded your order';

/** Returns a line for each fault. Each order must have a card token of its own, which shows a second payment. */
export function audit({ charges, refunds, parcels, mails }: Books): string[] {
  const faults: string[] = [];
  const tokens = new Set<string | undefined>();
  for (const id of new Set([charges, refunds, parcels, mails].flatMap(Object.keys))) {
    const report = (fault: string) => faults.push(`${id}: ${fault}`);
    const isShipped = parcels[id]?.parcel !== undefined;
    const isRefunded = id in refunds;
    const { receipt, cardToken, user } = charges[id] ?? {};
    if (receipt === undefined) {
      if (isShipped || isRefunded || id in mails) report('not paid, but shipped, refunded or announced');
      continue;
    }
    if (tokens.has(cardToken)) report('paid twice');
    tokens.add(cardToken);
    if (isShipped && isRefunded) report('shipped and refunded');
    if (!isShipped && !isRefunded) report('paid, and neither shipped nor refunded');
    const mail = mails[id];
    if (mail === undefined) report('without its mail');
    else if (mail.text !== (isRefunded ? REFUNDED_MAIL : SHIPPED_MAIL) || mail.user !== user) report('the wrong mail');
  }
  return faults;
}

/** Reads all books at one moment. */
export async function readBooks(redis: RedisServer): Promise<Books> {
  const names = ['charges', 'refunds', 'parcels', 'mails'];
  const replies = await redis.use((client) => client.multi(names.map((name) => ['hgetall', name])).exec());
  const parse = (hash) => Object.fromEntries(Object.entries<string>(hash).map(([id, text]) => [id, JSON.parse(text)]));
  return Object.fromEntries(names.map((name, index) => [name, parse(replies[index][1])]));
}

/** The ids of the orders that have been charged. */
export function paidOrders({ charges }: Books): string[] {
  return Object.keys(charges).filter((id) => charges[id].receipt !== undefined);
}
