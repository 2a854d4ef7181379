import type { Service, uint32 } from 'rpcnet';

export type InventoryError = { kind: 'outOfStock'; available: uint32 };

export interface InventoryService extends Service<InventoryError> {
  /**
   * Returns the price of the items in cents, if that many are in stock.
   * @safe
   */
  quote(item: string, quantity: uint32): Promise<uint32>;
}
