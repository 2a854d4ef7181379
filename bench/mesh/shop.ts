// What the services of the mesh compute, whichever library carries their calls.
import type { BenchIdentity } from '../shared/contender.ts';

/** The tiers from the caller down. */
export const TIERS = ['caller', 'orders', 'stock', 'payments'] as const;

export type Tier = (typeof TIERS)[number];

/** The processes of each service. There is one caller. */
export const REPLICAS = 2;

/** How tables name each library. Its code is in `NAME-node.ts`. */
export const LIBRARIES = {
  rpcnet: 'RpcNet',
  moleculer: 'Moleculer',
  undici: 'undici',
  grpc: 'grpc-js',
  nats: 'NATS',
} as const;

export type Library = keyof typeof LIBRARIES;

export interface Order {
  readonly orderId: number;
  readonly item: string;
  readonly quantity: number;
  readonly card: string;
  readonly cents: number;
}

export interface Confirmation {
  readonly reservation: string;
  readonly quantity: number;
  readonly receipt: string;
  readonly cents: number;
}

/** What a process needs to join its mesh. */
export interface NodeSettings {
  readonly tier: Tier;
  readonly nodeId: string;
  /** The addresses of the processes that have joined before. */
  readonly seeds: readonly string[];
  readonly identity: BenchIdentity;
  /** Used by RpcNet only. */
  readonly transport: 'auto' | 'quic' | 'tls';
}

/** A process that has joined its mesh. */
export interface MeshNode {
  /** A seed for the next processes. */
  readonly address: string;
  /** Calls Orders. */
  place(order: Order): Promise<Confirmation>;
}

export function reserve({
  orderId,
  item,
  quantity,
}: Pick<Order, 'orderId' | 'item' | 'quantity'>): Pick<Confirmation, 'reservation' | 'quantity'> {
  return { reservation: `${item}/${orderId}`, quantity };
}

export function charge({
  orderId,
  card,
  cents,
}: Pick<Order, 'orderId' | 'card' | 'cents'>): Pick<Confirmation, 'receipt' | 'cents'> {
  return { receipt: `${card}/${orderId}`, cents };
}

/** Places an order that differs from all others. @throws Error unless the response is what Stock and Payments return for this order. */
export async function placeChecked(node: Pick<MeshNode, 'place'>, orderId: number): Promise<void> {
  const quantity = 1 + (orderId % 5);
  const order = { orderId, item: 'blue-kettle', quantity, card: 'card-4242', cents: quantity * 1_999 };
  const response = await node.place(order);
  const isReserved = response.reservation === reserve(order).reservation && response.quantity === quantity;
  const isCharged = response.receipt === charge(order).receipt && response.cents === order.cents;
  if (!isReserved || !isCharged)
    throw new Error(`Expected the confirmation of ${JSON.stringify(order)}, got ${JSON.stringify(response)}`);
}
