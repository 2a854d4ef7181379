/** Takes orders, for which it calls the other two services. */
import { InventoryClient, isInventoryError } from './generated/inventory/index.ts';
import { ordersError, ordersService } from './generated/orders/index.ts';
import { isPaymentsError, PaymentsClient } from './generated/payments/index.ts';
import { joinShop } from './join-shop.ts';

const node = await joinShop('orders', {
  // The handler needs the node's clients, so it is registered after the join. Until then, the node takes no calls.
  initialHealth: 'NOT_SERVING',
  // While a service restarts, its calls wait for it.
  workers: { waitForWorkerMs: 30_000 },
});
const inventory = node.client(InventoryClient);
const payments = node.client(PaymentsClient);

node.server.register(
  ordersService({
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
  }),
);
node.server.health.set('', 'SERVING');
