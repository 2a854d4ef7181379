import type { Service, Stream, uint32 } from 'rpcnet';

interface ProductRow {
  name: string;
  price: number;
  addedAt: Date;
  supplier: string;
}

/** The generator asks TypeScript to compute this mapped and conditional type. */
export type Product = {
  [Column in keyof ProductRow as Column extends 'supplier' ? never : Column]: ProductRow[Column];
};

export interface ShopService extends Service {
  /** Adds a product to a cart, and returns the id of the worker that owns the cart. @ownerOf cart */
  add(cart: string, product: Product): Promise<string>;
  /** @ownerOf cart @safe */
  list(cart: string, from: uint32): Stream<Product>;
}
