import { z } from 'zod';
import { joinCluster } from '../../src/cluster.ts';
import { defineService } from '../../src/index.ts';
import { charge, type MeshNode, type NodeSettings, reserve } from './shop.ts';

/** Joins the mesh of RpcNet as a member, with the default options. Calls `onCall` for each call that this process handles. */
export async function joinMesh(
  { tier, nodeId, seeds, identity, transport }: NodeSettings,
  onCall: () => void,
): Promise<MeshNode> {
  const node = await joinCluster({
    identity,
    nodeId,
    seeds,
    server: { transport },
    tags: { role: tier === 'caller' ? 'caller' : 'worker' },
    initialHealth: 'NOT_SERVING',
    closeOnSignal: false,
  });
  const orders = ordersService.client(node.workers.channel());
  const stock = stockService.client(node.workers.channel());
  const payments = paymentsService.client(node.workers.channel());
  const services = {
    orders: ordersService.implement({
      async place({ orderId, item, quantity, card, cents }, context) {
        onCall();
        const [reserved, charged] = await Promise.all([
          stock.reserve({ orderId, item, quantity }, context.callOptions()),
          payments.charge({ orderId, card, cents }, context.callOptions()),
        ]);
        return {
          reservation: reserved.reservation,
          quantity: reserved.quantity,
          receipt: charged.receipt,
          cents: charged.cents,
        };
      },
    }),
    stock: stockService.implement({
      reserve(request) {
        onCall();
        return reserve(request);
      },
    }),
    payments: paymentsService.implement({
      charge(request) {
        onCall();
        return charge(request);
      },
    }),
  };
  if (tier !== 'caller') node.server.register(services[tier]);
  node.server.health.set('', 'SERVING');
  return { address: node.server.address as string, place: (order) => orders.place(order) };
}

// The same rules as in moleculer-node.ts.
const count = z.int().positive();
const text = z.string().min(1);

const ordersService = defineService('OrdersService', {
  place: {
    input: z.object({ orderId: count, item: text, quantity: count, card: text, cents: count }),
    output: z.object({ reservation: text, quantity: count, receipt: text, cents: count }),
    idempotent: true,
  },
});

const stockService = defineService('StockService', {
  reserve: {
    input: z.object({ orderId: count, item: text, quantity: count }),
    output: z.object({ reservation: text, quantity: count }),
    idempotent: true,
  },
});

const paymentsService = defineService('PaymentsService', {
  charge: {
    input: z.object({ orderId: count, card: text, cents: count }),
    output: z.object({ receipt: text, cents: count }),
    idempotent: true,
  },
});
