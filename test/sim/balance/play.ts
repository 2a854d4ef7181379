import { randomInteger } from '../../../src/base/interfaces/environment.ts';
import type { ClusterMembership } from '../../../src/cluster/cluster-membership.ts';
import { Server } from '../../../src/node/server.ts';
import { ClusterClient } from '../../../src/pool/client/cluster-client.ts';
import type { StrategyName } from '../../../src/pool/routing/strategies.ts';
import { WorkerRegistry } from '../../../src/pool/workers/worker-registry.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import { seededRandom } from '../../../src/testing/fake-clock.ts';
import { TestNetwork } from '../../../src/testing/test-network.ts';
import { type RecordedCall, type RecordedLoad, WORKERS } from './loads.ts';

/**
 * How callers choose workers. `plain random` and `plain round robin` are what most load balancers offer: they look at connections only, workers take every call and
 * queue it, and failed calls are not repeated. With `affinity`, calls with the same prefix belong together.
 */
export type PlayedStrategy = StrategyName | 'affinity' | 'plain random' | 'plain round robin';

/** What came of a load. */
export interface PlayedLoad {
  /** Of each call, in milliseconds; Infinity for a failed one. */
  readonly latenciesMs: readonly number[];
  /** How many calls each worker has served. */
  readonly served: readonly number[];
  /** Calls whose prefix was in the cache of their worker. */
  readonly hits: number;
}

/** Plays a load through real callers and workers, on a network in memory and virtual time. */
export async function playLoad(load: RecordedLoad, strategy: PlayedStrategy, seed: number): Promise<PlayedLoad> {
  const network = new TestNetwork({ seed });
  const isPlain = strategy.startsWith('plain');
  const workers = Array.from(
    { length: WORKERS },
    (_, index) => new PlayedWorker(network, { name: `worker-${index}`, slots: load.slots, isPlain }),
  );
  const callers = await network.run(
    Promise.all(Array.from({ length: CALLERS }, (_, index) => startGateway(network, `caller-${index}`))),
  );
  await network.run(Promise.all(workers.map((worker) => worker.start())));
  await network.advance(3_000);
  const send = callers.map((cluster, index) =>
    isPlain ? plainCaller(network, strategy, index) : clusterCaller(cluster, strategy as StrategyName | 'affinity'),
  );
  if (load.event === 'slow') (workers[0] as PlayedWorker).slowness = 10;
  const startedAt = network.clock.now();
  const { length } = load.calls;
  const calls = load.calls.map(async (call, index) => {
    await afterVirtual(network, startedAt + call.atMs - network.clock.now());
    if (load.event === 'dead' && index === Math.floor(length / 3)) network.crash('worker-0');
    const begunAt = network.clock.now();
    try {
      await send[index % CALLERS]?.(call, index);
      return network.clock.now() - begunAt;
    } catch {
      return Number.POSITIVE_INFINITY;
    }
  });
  const restarts = load.event === 'deploy' ? restartAll(network, workers) : undefined;
  const latenciesMs = await network.run(Promise.all(calls), 600_000);
  await network.run(Promise.resolve(restarts), 600_000);
  return {
    latenciesMs,
    served: workers.map(({ served }) => served),
    hits: workers.reduce((sum, { hits }) => sum + hits, 0),
  };
}

type Send = (call: RecordedCall, index: number) => Promise<unknown>;

async function startGateway(network: TestNetwork, name: string): Promise<ClusterMembership> {
  const server = new Server({ ...IDENTITY, runtime: network.host(name) });
  await server.listen(`${name}:1000`);
  return server.enableCluster({ nodeId: name, seeds: SEEDS });
}

function clusterCaller(cluster: ClusterMembership, strategy: StrategyName | 'affinity'): Send {
  const client = new ClusterClient(
    new WorkerRegistry(cluster, strategy === 'affinity' ? 'leastConnections' : strategy),
  );
  return (call, index) => {
    const prompt = `${String(call.prefix).repeat(500)} question ${index}`;
    const affinity = strategy === 'affinity' ? { affinity: { prefixOf: prompt } } : {};
    return client.callWorker(METHOD, requestOf(call), undefined, { idempotent: true, ...affinity });
  };
}

function plainCaller(network: TestNetwork, strategy: PlayedStrategy, caller: number): Send {
  const runtime = network.host(`plain-${caller}`);
  const clients = Array.from({ length: WORKERS }, (_, index) => new Client(`worker-${index}:1000`, { runtime }));
  const random = seededRandom(caller);
  let turn = caller;
  return (call) => {
    const open = clients.filter(({ state }) => state === 'open' || state === 'idle');
    const index = strategy === 'plain random' ? randomInteger(random, open.length) : turn++ % open.length;
    return (open[index] as Client).callRaw(METHOD, requestOf(call));
  };
}

interface PlayedWorkerOptions {
  readonly name: string;
  readonly slots: number;
  readonly isPlain: boolean;
}

/** Works on some calls at the same time, and lets the others wait in the order in which they came. */
class PlayedWorker {
  slowness = 1;
  served = 0;
  hits = 0;
  readonly #network: TestNetwork;
  readonly #options: PlayedWorkerOptions;
  /** The prefixes it saw last, the latest at the end. */
  readonly #cached = new Set<string>();
  readonly #waiting: (() => void)[] = [];
  #busy = 0;
  #server: Server | undefined;

  constructor(network: TestNetwork, options: PlayedWorkerOptions) {
    this.#network = network;
    this.#options = options;
  }

  async start(): Promise<void> {
    const { name, slots, isPlain } = this.#options;
    const limit = isPlain ? {} : { maxServerCalls: slots };
    const server = new Server({ ...IDENTITY, runtime: this.#network.host(name), ...limit });
    this.#server = server;
    server.registerRaw(METHOD, (request) => this.#work(request));
    await server.listen(`${name}:1000`);
    await server.enableCluster({ nodeId: name, seeds: SEEDS, tags: { role: 'worker' } });
  }

  async restart(): Promise<void> {
    await this.#server?.close({ graceMs: 10_000 });
    this.#cached.clear();
    await afterVirtual(this.#network, 1_000);
    await this.start();
  }

  async #work(request: Uint8Array): Promise<Uint8Array> {
    if (this.#busy === this.#options.slots) await new Promise<void>((resolve) => this.#waiting.push(resolve));
    else this.#busy++;
    const [workMs, prefix = ''] = Buffer.from(request).toString().split(' ');
    this.served++;
    const isHit = prefix === '' || this.#cached.delete(prefix);
    if (prefix !== '') this.#cached.add(prefix);
    if (this.#cached.size > CACHED_PREFIXES) this.#cached.delete([...this.#cached][0] as string);
    if (isHit) this.hits++;
    await afterVirtual(this.#network, Number(workMs) * this.slowness * (isHit ? 1 : 2));
    const next = this.#waiting.shift();
    if (next) next();
    else this.#busy--;
    return new Uint8Array();
  }
}

async function restartAll(network: TestNetwork, workers: readonly PlayedWorker[]): Promise<void> {
  for (const worker of workers) {
    await afterVirtual(network, 2_000);
    await worker.restart();
  }
}

function afterVirtual({ clock }: TestNetwork, ms: number): Promise<void> {
  return new Promise((resolve) => clock.schedule(ms, resolve));
}

function requestOf({ workMs, prefix }: RecordedCall): Uint8Array {
  return Buffer.from(`${workMs} ${prefix ?? ''}`);
}

const CALLERS = 2;
/** The cache of a worker holds a quarter of the prefixes. */
const CACHED_PREFIXES = 25;
const METHOD = 'Pool.work';
const SEEDS = ['caller-0:1000'];
const IDENTITY = { cert: 'any', key: 'any', ca: 'any' };
