import { z } from 'zod';
import { RpcError } from '../../src/base/errors/rpc-error.ts';
import { defineService } from '../../src/index.ts';
import { type ClusterNode, type JoinOptions, joinCluster } from '../../src/node/join-cluster.ts';
import type { OverviewSource } from '../../src/observability/monitoring/live-overview.ts';
import { Client } from '../../src/rpc/client/client.ts';
import { TestNetwork } from '../../src/testing/test-network.ts';

/** A gateway, and replicas of three services on virtual time. Orders calls Inventory and Payments. Inventory lacks every fifth item. */
export class WatchedMesh {
  readonly network: TestNetwork = new TestNetwork({ seed: 1, latencyMs: 5 });
  /** What the last replica of Payments does with a call. */
  lastReplica: 'works' | 'throws' | 'hangs' = 'works';
  readonly #nodes: ClusterNode[] = [];
  #orders = 0;

  /** `capacity` is that of each replica of Payments. */
  async start(replicas: number, capacity = 100): Promise<OverviewSource> {
    const gateway = await this.#join('gateway', { tags: { role: 'gateway' } });
    for (let number = 1; number <= replicas; number++) {
      const find = async (item: number): Promise<number> =>
        item % 5 === 0 ? Promise.reject(new RpcError('NOT_FOUND', 'no such item')) : item;
      const charge = (): Promise<number> => this.#charge(number === replicas ? this.lastReplica : 'works');
      await this.#join(podName('inventory', number), { services: [Inventory.implement({ run: find })] });
      await this.#join(podName('payments', number), {
        services: [{ ...Payments.implement({ run: charge }), capacity }],
      });
      await this.#join(podName('orders', number), { setup: serveOrders });
    }
    await this.network.advance(3_000);
    return gateway.cluster.inspector;
  }

  /** Places `count` orders within a second: through the gateway, and as many through `client`. */
  async orderForASecond(count: number, client?: Client): Promise<void> {
    const channels = [(this.#nodes[0] as ClusterNode).workers.channel(), ...(client ? [client] : [])];
    for (let left = count; left > 0; left--) {
      void Promise.allSettled(
        channels.map((channel) => Orders.client(channel).run(this.#orders++, { timeoutMs: 1_000 })),
      );
      await this.network.advance(1_000 / count);
    }
  }

  /** A client of one replica of Orders, which is in no cluster. */
  outsideClient(): Client {
    return new Client(`${podName('orders', 1)}:4001`, { runtime: this.network.host('client') });
  }

  async #charge(behaviour: WatchedMesh['lastReplica']): Promise<number> {
    if (behaviour === 'throws') throw new Error('no database');
    return new Promise((resolve) => this.network.clock.schedule(behaviour === 'hangs' ? 60_000 : 50, () => resolve(1)));
  }

  async #join(nodeId: string, options: JoinOptions): Promise<ClusterNode> {
    const place = { nodeId, runtime: this.network.host(nodeId), listen: `${nodeId}:4001`, seeds: ['gateway:4001'] };
    const node = await this.network.run(joinCluster({ ...place, tags: { role: 'worker' }, ...options }));
    this.#nodes.push(node);
    return node;
  }
}

/** A name as Kubernetes gives it. */
export function podName(service: string, number: number): string {
  return `${service}-7d9f8c6b54-xk${String(number).padStart(3, '0')}`;
}

function serveOrders({ server, workers }: ClusterNode): void {
  const orders = Orders.implement({
    async run(item, context) {
      try {
        await Inventory.client(workers.channel()).run(item, context.callOptions());
        return await Payments.client(workers.channel()).run(item, context.callOptions());
      } catch (error) {
        throw RpcError.from(error).code === 'NOT_FOUND' ? new RpcError('NOT_FOUND', 'no such item') : error;
      }
    },
  });
  server.register(orders);
}

const METHODS = { run: { input: z.number(), output: z.number() } };
const Orders = defineService('Orders', METHODS);
const Inventory = defineService('Inventory', METHODS);
const Payments = defineService('Payments', METHODS);
