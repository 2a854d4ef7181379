// Workers that keep a list of ids for each key in StoredState, and that claim periodic work.
import { z } from 'zod';
import type { Clock } from '../../../src/base/interfaces/environment.ts';
import { type ClusterNode, createPool, joinCluster, type StateStore, StoredState } from '../../../src/cluster.ts';
import { type CallContext, defineService, RpcError } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { Database } from './database.ts';

const Lists = defineService('Lists', {
  append: { input: z.object({ key: z.string(), id: z.number() }), ownerOf: 'key' },
  // Two owners of one key are rare, so this method lets writers meet in the database in every seed.
  appendAnywhere: { input: z.object({ key: z.string(), id: z.number() }) },
  read: { input: z.object({ key: z.string() }), output: z.array(z.number()), ownerOf: 'key', safe: true },
});

interface Write {
  readonly key: string;
  readonly id: number;
}

export interface ListsClient {
  append(request: Write): Promise<void>;
  appendAnywhere(request: Write): Promise<void>;
  read(request: { key: string }): Promise<number[]>;
}

interface WorkerProcess {
  /** Undefined until the worker has joined. */
  node?: ClusterNode;
  state: 'running' | 'paused' | 'stopping';
}

/** The host of a caller that is no member of the cluster. */
export const WEB_HOST = 'web';

export class World {
  readonly network: TestNetwork;
  readonly database: Database;
  readonly webClient: ListsClient;
  /** The period of each run of the periodic work. */
  readonly periodsRun: number[] = [];
  readonly #processes = new Map<string, WorkerProcess>();

  constructor(seed: number, store: StateStore) {
    this.network = new TestNetwork({ seed });
    this.database = new Database(store, this.network.clock);
    this.webClient = createPool({ seeds: SEEDS, runtime: this.network.host(WEB_HOST) }).client(Lists);
  }

  /** Returns the clients of all processes that can make a call now. */
  clients(): ListsClient[] {
    const running = [...this.#processes.values()].filter(({ state }) => state === 'running');
    return [this.webClient, ...running.flatMap(({ node }) => (node ? [node.client(Lists)] : []))];
  }

  /** Starts a worker, unless one runs on that host. */
  async start(host: string): Promise<void> {
    if (this.#processes.has(host)) return;
    const worker: WorkerProcess = { state: 'running' };
    this.#processes.set(host, worker);
    const runtime = this.network.host(host);
    const store = this.database.connect(host, runtime.clock);
    const lists = new StoredState<number[]>(store, { runtime });
    const append = async ({ key, id }: Write, { signal }: CallContext): Promise<void> => {
      await lists.update(key, (ids = []) => [...ids, id], signal);
    };
    const service = Lists.implement({
      append,
      appendAnywhere: append,
      read: async ({ key }) => (await lists.get(key)) ?? [],
    });
    this.#claimPeriods(store, runtime.clock);
    try {
      const listen = `${host}:4001`;
      worker.node = await joinCluster({ runtime, listen, seeds: SEEDS, tags: { role: 'worker' }, services: [service] });
    } catch (error) {
      if (!(error instanceof RpcError) || error.code === 'INVALID_ARGUMENT') throw error;
      this.#replace(host, worker);
    }
  }

  kill(host: string): void {
    if (this.#processes.delete(host)) this.network.kill(host);
  }

  crash(host: string): void {
    if (!this.#processes.delete(host)) return;
    this.network.crash(host);
    this.database.dropRequestsOf(host);
  }

  /** Shuts a worker down gracefully, and then starts its successor. */
  async restart(host: string): Promise<void> {
    const worker = this.#processes.get(host);
    if (worker?.node === undefined || worker.state !== 'running') return;
    worker.state = 'stopping';
    await worker.node.close();
    this.#replace(host, worker);
  }

  pause(host: string): void {
    const worker = this.#processes.get(host);
    if (worker === undefined) return;
    if (worker.state === 'running') worker.state = 'paused';
    this.network.freeze(host);
  }

  resume(host: string): void {
    const worker = this.#processes.get(host);
    if (worker === undefined) return;
    if (worker.state === 'paused') worker.state = 'running';
    this.network.thaw(host);
  }

  /** Acts as a supervisor, which starts a new process a second after the old one has ended. */
  #replace(host: string, worker: WorkerProcess): void {
    if (this.#processes.get(host) !== worker) return;
    this.kill(host);
    this.network.clock.schedule(1_000, () => void this.start(host));
  }

  /** The recipe of docs/how-to/singleton-jobs.md. A swap of a missing key is its `SET NX`. */
  #claimPeriods(store: StateStore, clock: Clock): void {
    clock.schedule(PERIOD_MS / 4, () => {
      this.#claimPeriods(store, clock);
      const period = Math.floor(clock.now() / PERIOD_MS);
      const claim = store.swap(`report:${period}`, undefined, 'true').catch(() => false);
      void claim.then((isClaimed) => isClaimed && this.periodsRun.push(period));
    });
  }
}

const SEEDS = ['n1:4001', 'n2:4001'];
const PERIOD_MS = 5_000;
