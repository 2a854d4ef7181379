import { setTimeout as sleep } from 'node:timers/promises';
import { type Context, ServiceBroker, type ServiceSchema } from 'moleculer';
import {
  type Confirmation,
  charge,
  type MeshNode,
  type NodeSettings,
  type Order,
  REPLICAS,
  reserve,
  type Tier,
} from './shop.ts';

/** Joins the mesh of Moleculer, on its unencrypted TCP transporter. Calls `onCall` for each call that this process handles. */
export async function joinMesh({ tier, nodeId, seeds }: NodeSettings, onCall: () => void): Promise<MeshNode> {
  const broker = new ServiceBroker({
    nodeID: nodeId,
    namespace: 'rpcnet-bench',
    transporter: {
      type: 'TCP',
      options: { udpDiscovery: false, urls: [...seeds], useHostname: false, gossipPeriod: GOSSIP_SECONDS },
    },
    validator: true,
    retryPolicy: { enabled: true },
    logger: false,
    metrics: false,
    tracing: false,
    skipProcessEventRegistration: true,
  });
  // A broker announces the machine's external address, and has no option for another. The others would connect there.
  broker.registry.nodes.localNode.ipList = [LOOPBACK];
  if (tier !== 'caller') broker.createService(createServices(onCall)[tier]);
  await broker.start();
  for (const action of CALLED_ACTIONS[tier]) while (replicasOf(broker, action) < REPLICAS) await sleep(POLL_MS);
  const { port } = broker.getLocalNodeInfo();
  return {
    address: `${LOOPBACK}:${port}/${nodeId}`,
    place: (order) => broker.call<Confirmation, Order>('orders.place', order),
  };
}

function createServices(onCall: () => void): Record<Exclude<Tier, 'caller'>, ServiceSchema> {
  return {
    orders: {
      name: 'orders',
      actions: {
        place: {
          params: { orderId: COUNT, item: TEXT, quantity: COUNT, card: TEXT, cents: COUNT },
          async handler(context: Context<Order>): Promise<Confirmation> {
            onCall();
            const { orderId, item, quantity, card, cents } = context.params;
            const [reserved, charged] = await Promise.all([
              context.call<ReturnType<typeof reserve>, object>('stock.reserve', { orderId, item, quantity }),
              context.call<ReturnType<typeof charge>, object>('payments.charge', { orderId, card, cents }),
            ]);
            return {
              reservation: reserved.reservation,
              quantity: reserved.quantity,
              receipt: charged.receipt,
              cents: charged.cents,
            };
          },
        },
      },
    },
    stock: {
      name: 'stock',
      actions: {
        reserve: {
          params: { orderId: COUNT, item: TEXT, quantity: COUNT },
          handler({ params }: Context<Order>) {
            onCall();
            return reserve(params);
          },
        },
      },
    },
    payments: {
      name: 'payments',
      actions: {
        charge: {
          params: { orderId: COUNT, card: TEXT, cents: COUNT },
          handler({ params }: Context<Order>) {
            onCall();
            return charge(params);
          },
        },
      },
    },
  };
}

function replicasOf(broker: ServiceBroker, action: string): number {
  return broker.registry.getActionList({ onlyAvailable: true }).find(({ name }) => name === action)?.count ?? 0;
}

// The same rules as in rpcnet-node.ts.
const COUNT = { type: 'number', integer: true, positive: true } as const;
const TEXT = { type: 'string', min: 1 } as const;

const CALLED_ACTIONS: Record<Tier, readonly string[]> = {
  caller: ['orders.place'],
  orders: ['stock.reserve', 'payments.charge'],
  stock: [],
  payments: [],
};

const LOOPBACK = '127.0.0.1';
/** Half the default, and the least possible: brokers find each other only by gossip, which is most of the time to start. */
const GOSSIP_SECONDS = 1;
const POLL_MS = 50;
