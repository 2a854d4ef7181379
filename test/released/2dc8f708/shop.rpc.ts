import type { Service, Stream, uint32 } from 'rpcnet';

export interface Order {
  item: string;
  count: uint32;
  note?: string;
  placedAt: Date;
  payment: { kind: 'card'; last4: string } | { kind: 'invoice'; days: number };
}

export interface ShopService extends Service {
  /** @idempotent */
  describe(order: Order): Promise<string>;
  countTo(last: number): Stream<number>;
  total(prices: Stream<number>): Promise<number>;
  shout(words: Stream<string>): Stream<string>;
}
