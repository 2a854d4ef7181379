import { z } from 'zod';
import { waitFor } from '../../src/base/util/wait.ts';
import { defineService, RpcError, type ServiceRegistration, stream } from '../../src/index.ts';
import { createPool, type Pool, type PoolOptions } from '../../src/node/create-pool.ts';
import { type ClusterNode, type JoinOptions, joinCluster } from '../../src/node/join-cluster.ts';
import { TestNetwork } from '../../src/testing.ts';

const METHODS = {
  /** Takes so many milliseconds, and returns the name of its node. */
  run: { input: z.number(), output: z.string() },
  /** Yields the name of its node so many times, every 10 ms. */
  watch: { input: z.number(), output: stream(z.string()) },
  /** Returns the name of its node, the parameter and the items. */
  upload: { input: [z.string(), stream(z.string())], output: z.string() },
} as const;

type Methods = {
  readonly run: { readonly input: z.ZodNumber; readonly output: z.ZodString };
  readonly watch: { readonly input: z.ZodNumber; readonly output: ReturnType<typeof stream<z.ZodString>> };
  readonly upload: {
    readonly input: readonly [z.ZodString, ReturnType<typeof stream<z.ZodString>>];
    readonly output: z.ZodString;
  };
};
type MeshService = ReturnType<typeof defineService<Methods>>;

export const Cache: MeshService = defineService('Cache', METHODS);
export const Mail: MeshService = defineService('Mail', METHODS);

/** A cluster of several services on virtual time. Its seed is the node `seed`. */
export class Mesh {
  readonly network: TestNetwork = new TestNetwork({ seed: 3, latencyMs: 1 });
  /** The node of each handler that has begun. */
  readonly runs: string[] = [];
  /** The nodes whose `run` throws `UNAVAILABLE`. */
  readonly sick: Set<string> = new Set();
  readonly nodes: Record<string, ClusterNode> = {};

  /** Starts the seed and one worker of `Cache` for each letter. */
  static async start(workers = '', options: WorkerOptions = {}): Promise<Mesh> {
    const mesh = new Mesh();
    await mesh.node('seed');
    for (const nodeId of workers) await mesh.worker(nodeId, options);
    return mesh;
  }

  async node(nodeId: string, options: JoinOptions = {}): Promise<ClusterNode> {
    const runtime = this.network.host(nodeId);
    const node = await this.network.run(
      joinCluster({ nodeId, listen: `${nodeId}:1`, seeds: ['seed:1'], runtime, ...options }),
    );
    this.nodes[nodeId] = node;
    await this.network.advance(1_000);
    return node;
  }

  worker(nodeId: string, { service = Cache, capacity, tags, ...options }: WorkerOptions = {}): Promise<ClusterNode> {
    const services = [{ ...this.implement(service, nodeId), ...(capacity && { capacity }) }];
    return this.node(nodeId, { services, tags: { role: 'worker', ...tags }, ...options });
  }

  pool(options: Partial<PoolOptions> = {}): Pool {
    return createPool({ seeds: ['seed:1'], runtime: this.network.host('web'), ...options });
  }

  implement(service: MeshService, nodeId: string): ServiceRegistration {
    const { runs, sick } = this;
    const sleep = (ms: number, signal: AbortSignal) => waitFor(undefined, { clock: this.network.clock, ms, signal });
    return service.implement({
      async run(ms, { signal }) {
        runs.push(nodeId);
        await sleep(ms, signal);
        if (sick.has(nodeId)) throw new RpcError('UNAVAILABLE', 'The disk is gone');
        return nodeId;
      },
      async *watch(count, { signal }) {
        runs.push(nodeId);
        for (let left = count; left > 0 && !signal.aborted; left--) yield await sleep(10, signal).then(() => nodeId);
      },
      async upload(name, items) {
        runs.push(nodeId);
        const parts = [nodeId, name];
        for await (const item of items) parts.push(item);
        return parts.join(' ');
      },
    });
  }

  /** Makes `count` calls at once, and returns their results. */
  all<T>(count: number, call: (index: number) => Promise<T>): Promise<T[]> {
    return this.network.run(Promise.all(Array.from({ length: count }, (_, index) => call(index))), 600_000);
  }

  /** Returns the error of a call that must fail, and how long it took. */
  async failure(call: Promise<unknown>): Promise<{ code: string; message: string; notTaken: boolean; ms: number }> {
    const startedAt = this.network.clock.now();
    const failing = call.then(
      (value) => Promise.reject(new Error(`Expected an error, got ${value}`)),
      ({ code, message, notTaken }: RpcError) => ({
        code,
        message,
        notTaken,
        ms: this.network.clock.now() - startedAt,
      }),
    );
    return this.network.run(failing, 600_000);
  }
}

type WorkerOptions = JoinOptions & { readonly service?: MeshService; readonly capacity?: number };

export async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const item of items) all.push(item);
  return all;
}

/** The distinct values, in order. */
export function distinct(values: readonly string[]): string {
  return [...new Set(values)].sort().join();
}
