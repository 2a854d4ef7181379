import type { Service, Stream, uint32 } from 'rpcnet';

export interface ShopService extends Service {
  /** Adds a product to a cart, and returns the id of the worker that owns the cart. @ownerOf cart */
  add(cart: string, product: string): Promise<string>;
  /** Streams a cart's products from a position on, and then each new product. @ownerOf cart @safe */
  watch(cart: string, from: uint32): Stream<string>;
  /** Streams the catalog as chunks of 64 KiB. @safe */
  download(chunkCount: uint32): Stream<Uint8Array>;
}
