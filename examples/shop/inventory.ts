/** Knows what is in stock. A real inventory keeps that in a database, which its replicas share. */
import { inventoryError, inventoryService } from './generated/inventory/index.ts';
import { joinShop } from './join-shop.ts';

const stock = new Map([
  ['tea', { cents: 450, available: 100 }],
  ['teapot', { cents: 2_900, available: 2 }],
]);

const inventory = inventoryService({
  quote(item, quantity) {
    const { cents, available } = stock.get(item) ?? { cents: 0, available: 0 };
    if (quantity > available) throw inventoryError({ kind: 'outOfStock', available });
    return cents * quantity;
  },
});

await joinShop('inventory', { services: [inventory] });
