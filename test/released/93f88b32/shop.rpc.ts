import type { Service, Stream, uint32 } from 'rpcnet';

export interface ShopService extends Service {
  /** Returns the price of a product in cents. @safe @minLength product 1 */
  price(product: string): Promise<uint32>;
  /** Streams the numbers of the orders from a position on. @safe */
  orders(from: uint32): Stream<uint32>;
  /** Stores the photo of a product, and returns its size in bytes. */
  addPhoto(product: string, file: Stream<Uint8Array>): Promise<uint32>;
}
