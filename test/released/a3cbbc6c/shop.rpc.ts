import type { Service, Stream, uint32 } from 'rpcnet';

export interface ShopService extends Service {
  /** Returns the name of the worker that has taken the order. */
  order(item: string): Promise<string>;
  /** @idempotent */
  items(from: uint32): Stream<string>;
}
