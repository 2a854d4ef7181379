import type { Service } from 'rpcnet';

export interface ShopService extends Service {
  /** Puts an item into a cart, and returns the name of the worker that has the cart. */
  add(cart: string, item: string): Promise<string>;
  /** @idempotent */
  items(cart: string): Promise<string[]>;
  /** @idempotent */
  countCarts(): Promise<number>;
}
