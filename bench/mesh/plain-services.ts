// The services of the mesh for libraries that only carry calls. They neither validate nor retry.
import { type Confirmation, charge, type Order, reserve, type Tier } from './shop.ts';

/** Returns what a tier does with a request. Orders passes the library's `context` on to its own calls. */
export function createHandler<TContext>(
  tier: Tier,
  call: (service: Tier, request: object, context?: TContext) => Promise<unknown>,
  onCall: () => void,
): (request: Order, context?: TContext) => Promise<object> {
  return async (request, context) => {
    onCall();
    if (tier !== 'orders') return tier === 'stock' ? reserve(request) : charge(request);
    const { orderId, item, quantity, card, cents } = request;
    const calls = [
      call('stock', { orderId, item, quantity }, context),
      call('payments', { orderId, card, cents }, context),
    ];
    const [reserved, charged] = (await Promise.all(calls)) as [Confirmation, Confirmation];
    return {
      reservation: reserved.reservation,
      quantity: reserved.quantity,
      receipt: charged.receipt,
      cents: charged.cents,
    };
  };
}

/** Returns a function that gives the clients of a service's replicas in turn. Each seed is `service@address`. */
export function createRoundRobin<T>(seeds: readonly string[], connect: (address: string) => T): (service: string) => T {
  const services = new Map<string, { readonly clients: T[]; turn: number }>();
  for (const [service = '', address = ''] of seeds.map((seed) => seed.split('@')))
    services.set(service, { clients: [...(services.get(service)?.clients ?? []), connect(address)], turn: 0 });
  return (service) => {
    const replicas = services.get(service);
    if (replicas === undefined) throw new Error(`Expected a seed of ${service}, got ${seeds.join(', ')}`);
    return replicas.clients[replicas.turn++ % replicas.clients.length] as T;
  };
}

/** RpcNet's default. */
export const TIMEOUT_MS = 30_000;
