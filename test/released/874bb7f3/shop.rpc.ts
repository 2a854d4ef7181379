import type { Service, Stream, uint32 } from 'rpcnet';

export type ShopError = { kind: 'soldOut'; product: string };

export interface ShopService extends Service<ShopError> {
  /** Returns the price of a product in cents. @safe */
  price(product: string): Promise<uint32>;
  /** Streams the numbers of the orders from a position on. @safe */
  orders(from: uint32): Stream<uint32>;
  /** Stores the photo of a product, and returns its size in bytes. */
  addPhoto(product: string, file: Stream<Uint8Array>): Promise<uint32>;
  /** Streams the catalog as chunks of 1 KiB. @safe */
  catalog(): Stream<Uint8Array>;
}
