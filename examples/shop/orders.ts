/** Takes orders, for which it calls the other two services. */
import type { ServiceRegistration } from 'rpcnet';
import { InventoryClient, isInventoryError } from './generated/inventory/index.ts';
import { ordersError, ordersService } from './generated/orders/index.ts';
import { isPaymentsError, PaymentsClient } from './generated/payments/index.ts';
import { joinShop } from './join-shop.ts';

await joinShop('orders', {
  // While a service restarts, its calls wait for it.
  workers: { waitForWorkerMs: 30_000 },
  setup: (node) => node.server.register(orders(node.client(InventoryClient), node.client(PaymentsClient))),
});

function orders(inventory: InventoryClient, payments: PaymentsClient): ServiceRegistration {
  return ordersService({
    async place({ item, quantity }, card, context) {
      try {
        // With callOptions(), the inner calls end when the order is cancelled or its deadline passes.
        const cents = await inventory.quote(item, quantity, context.callOptions());
        const receipt = await payments.charge(card, cents, context.callOptions());
        return { cents, receipt };
      } catch (error) {
        // Another service's typed error would reach the caller as INTERNAL, so it becomes one of this service.
        if (isInventoryError(error)) throw ordersError.outOfStock({ item, available: error.details.available });
        if (isPaymentsError(error)) throw ordersError.paymentDeclined({ reason: error.details.reason });
        throw error;
      }
    },
  });
}
