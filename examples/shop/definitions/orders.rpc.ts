import type { Service, uint32 } from 'rpcnet';

export interface Cart {
  item: string;
  quantity: uint32;
}

export interface Order {
  cents: uint32;
  receipt: string;
}

export type OrdersError = { kind: 'outOfStock'; item: string; available: uint32 } | { kind: 'paymentDeclined'; reason: string };

export interface OrdersService extends Service<OrdersError> {
  place(cart: Cart, card: string): Promise<Order>;
}
