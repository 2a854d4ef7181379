import { rawMethod } from '../../src/codecs/layout/method.ts';
import type { ClusterNode, JoinOptions } from '../../src/node/join-cluster.ts';
import { joinCluster } from '../../src/node/join-cluster.ts';
import type { CallContext } from '../../src/rpc/calls/call-context.ts';
import type { CallOptions } from '../../src/rpc/calls/channel.ts';
import type { ServiceRegistration } from '../../src/rpc/services/service.ts';
import { TestNetwork } from '../../src/testing/test-network.ts';

/** Gateways and workers of the service `Model`, on virtual time. A call takes as many milliseconds as its request says. */
export class Pool {
  readonly network: TestNetwork = new TestNetwork({ seed: 7 });
  /** The worker of each call that a handler has begun. */
  readonly runs: string[] = [];

  node(nodeId: string, options: JoinOptions = {}): Promise<ClusterNode> {
    const runtime = this.network.host(nodeId);
    return this.network.run(joinCluster({ nodeId, listen: `${nodeId}:1`, seeds: ['g0:1'], runtime, ...options }));
  }

  worker(nodeId: string, { capacity, slowness = 1, tags, ...options }: WorkerOptions = {}): Promise<ClusterNode> {
    const services = [{ ...this.service(nodeId, slowness), ...(capacity && { capacity }) }];
    return this.node(nodeId, { services, tags: { role: 'worker', ...tags }, ...options });
  }

  service(nodeId: string, slowness = 1): ServiceRegistration {
    const handle = async (request: Uint8Array, _: CallContext) => {
      this.runs.push(nodeId);
      await this.sleep(Number(String(request)) * slowness);
      return Buffer.from(nodeId);
    };
    return { name: 'Model', methods: [{ kind: 'unary' as const, method: rawMethod('Model.run', 'unary'), handle }] };
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.network.clock.schedule(ms, resolve));
  }

  /** Has `users` loops run at once for a while. */
  async play(users: number, ms: number, turn: (user: number) => Promise<unknown>): Promise<void> {
    const { clock } = this.network;
    const end = clock.now() + ms;
    await this.network.run(
      times(users, async (user) => {
        while (clock.now() < end) await turn(user);
      }),
      600_000,
    );
  }

  /** The part of all runs that were at these workers. */
  share(...nodeIds: string[]): number {
    return this.runs.filter((nodeId) => nodeIds.includes(nodeId)).length / this.runs.length;
  }
}

type WorkerOptions = JoinOptions & { capacity?: number; slowness?: number };

/** Returns the worker that answered. */
export async function run(
  gateway: ClusterNode,
  ms: number,
  { filter, ...options }: CallOptions & { filter?: string } = {},
): Promise<string> {
  return String(await gateway.workers.callWorker('Model.run', Buffer.from(String(ms)), filter, options));
}

export function times<T>(count: number, make: (index: number) => Promise<T>): Promise<T[]> {
  return Promise.all(Array.from({ length: count }, (_, index) => make(index)));
}
