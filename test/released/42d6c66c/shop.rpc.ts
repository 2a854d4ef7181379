import type { Service, Stream, uint32 } from 'rpcnet';

export interface ShopService extends Service {
  /** Returns the price of a product in cents. @safe */
  price(product: string): Promise<uint32>;
  /** Streams the numbers of the orders from a position on. @safe */
  orders(from: uint32): Stream<uint32>;
  /** Streams the catalog as chunks of 1 KiB. @safe */
  catalog(): Stream<Uint8Array>;
}
