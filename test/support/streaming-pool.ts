import { rawMethod } from '../../src/codecs/layout/method.ts';
import { Server } from '../../src/node/server.ts';
import { ClusterClient } from '../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../src/pool/workers/worker-registry.ts';
import type { StreamOptions } from '../../src/rpc/calls/channel.ts';
import type { ServerOptions } from '../../src/rpc/server/server-options.ts';
import { TestCluster, type TestNode } from './test-cluster.ts';

interface Reading {
  /** How many items the stream has. Default: no end. */
  readonly items?: number;
  /** After how many the reader leaves it. */
  readonly most?: number;
  readonly workers?: ClusterClient;
  readonly options?: StreamOptions<unknown, Uint8Array>;
}

/** A gateway, and workers with one slot each for `Chat.complete`: its first item takes 500 ms, and each further one 100 ms. */
export class StreamingPool {
  readonly network: TestCluster;
  readonly gateway: TestNode;
  readonly workers: ClusterClient;
  /** Those of the workers. */
  readonly servers: Server[] = [];
  readonly #options: Partial<ServerOptions>;

  private constructor(network: TestCluster, gateway: TestNode, options: Partial<ServerOptions>) {
    this.network = network;
    this.gateway = gateway;
    this.workers = new ClusterClient(new WorkerRegistry(gateway.cluster));
    this.#options = options;
  }

  /** `options` are those of all servers. */
  static async start(workers: number, options: Partial<ServerOptions> = {}): Promise<StreamingPool> {
    const network = new TestCluster();
    const pool = new StreamingPool(network, await network.node('gateway', {}, options), options);
    for (let i = 0; i < workers; i++) await pool.addWorker();
    return pool;
  }

  async addWorker(): Promise<void> {
    const { network } = this;
    const nodeId = `w${this.servers.length}`;
    const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host(nodeId), ...this.#options });
    async function* handle(request: Uint8Array): AsyncGenerator<Uint8Array> {
      for (let i = 0; i < Number(String(request)); i++) yield await network.after(i === 0 ? 500 : 100, request);
    }
    server.register(
      { name: 'Chat', methods: [{ kind: 'serverStreaming', method: complete, handle }] },
      { capacity: 1 },
    );
    this.servers.push(server);
    await network.run(server.listen(`${nodeId}:1000`));
    await network.run(server.enableCluster({ nodeId, seeds: ['gateway:1000'], tags: { role: 'worker' } }));
    await network.advance(1_000);
  }

  /** Another node that calls the workers. */
  async addCaller(nodeId: string): Promise<ClusterClient> {
    const { cluster } = await this.network.node(nodeId, { seeds: ['gateway:1000'] }, this.#options);
    await this.network.advance(1_000);
    return new ClusterClient(new WorkerRegistry(cluster));
  }

  async read({ items = Number.POSITIVE_INFINITY, most, workers = this.workers, options }: Reading = {}): Promise<void> {
    let count = 0;
    const stream = workers.channel('role=worker').stream(complete, Buffer.from(String(items)), options as never);
    for await (const _ of stream) if (++count === most) return;
  }
}

const complete = rawMethod('Chat.complete', 'serverStreaming');
