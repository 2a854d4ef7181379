import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { randomInteger } from '../../../../src/base/interfaces/environment.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import type { ServerOptions } from '../../../../src/rpc/server/server-options.ts';
import { seededRandom } from '../../../../src/testing/fake-clock.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';
import { seedsFor } from '../../seeds.ts';

test('no call waits long while a healthy worker with its method is idle, whatever happens to the workers', async () => {
  for (const seed of seedsFor(2)) await play(seed);
});

async function play(seed: number): Promise<void> {
  const random = seededRandom(seed);
  const network = new TestCluster({ seed });
  const pool = new Pool(network, await network.node('director'));
  const pick = <T>(list: readonly T[]): T => list[randomInteger(random, list.length)] as T;
  for (let step = 0; step < 300; step++) {
    while (pool.workers.size < 3) await pool.add(pick([METHODS, ['W.old']]), pick(LIMITS));
    const worker = pick([...pool.workers]);
    const dice = random.next();
    if (dice < 0.4) pool.call(pick(METHODS), { ms: pick([10, 10, 300, 8_000]), timeoutMs: pick([500, 30_000]) });
    else if (dice < 0.43) await pool.makeFail(worker, pick(worker.methods));
    else if (dice < 0.45) pool.remove(worker, pick(['leave', 'crash', 'retag'] as const));
    await network.advance(100);
    const stuck = pool.findStuck();
    assert.equal(stuck, undefined, `Seed ${seed} failed (run it alone with RPCNET_SIM_SEED=${seed}): ${stuck}`);
  }
}

interface PoolWorker extends TestNode {
  readonly methods: readonly string[];
  isFailing: boolean;
  idleSince: number;
}

/** Workers that take one call at a time, and a client that knows which of its calls no handler has seen. */
class Pool {
  readonly workers = new Set<PoolWorker>();
  readonly #network: TestCluster;
  readonly #client: ClusterClient;
  readonly #waiting = new Map<string, { readonly method: string; readonly since: number }>();
  #lastId = 0;

  constructor(network: TestCluster, director: TestNode) {
    this.#network = network;
    this.#client = new ClusterClient(new WorkerRegistry(director.cluster));
  }

  async add(methods: readonly string[], limit: Partial<ServerOptions>): Promise<void> {
    const name = `w${++this.#lastId}`;
    const node = await this.#network.node(name, { seeds: ['director:1000'], tags: { role: 'worker', name } }, limit);
    const worker: PoolWorker = { ...node, methods, isFailing: false, idleSince: this.#network.clock.now() };
    for (const method of methods) {
      node.server.registerRaw(method, (request) => {
        this.#waiting.delete(String(request));
        const ms = Number.parseInt(String(request), 10);
        // A handler keeps its slot also after its call has timed out.
        worker.idleSince = this.#network.clock.now() + ms;
        if (worker.isFailing) throw new RpcError('INTERNAL', 'out of order');
        return this.#network.after(ms, request);
      });
    }
    this.workers.add(worker);
  }

  remove(worker: PoolWorker, how: 'leave' | 'crash' | 'retag'): void {
    this.workers.delete(worker);
    if (how === 'leave') void worker.cluster.leave();
    else if (how === 'crash') this.#network.crash(worker.nodeId);
    else worker.cluster.removeTag('role');
  }

  /** Enough failures to have the worker ejected, if it is idle. */
  async makeFail(worker: PoolWorker, method: string): Promise<void> {
    worker.isFailing = true;
    for (let i = 0; i < 5; i++) {
      const call = this.#client.callWorker(method, Buffer.from('0'), { name: worker.nodeId }, { timeoutMs: 50 });
      await this.#network.run(call.catch(() => undefined));
    }
    worker.isFailing = false;
  }

  call(method: string, { ms, timeoutMs }: { readonly ms: number; readonly timeoutMs: number }): void {
    const request = `${ms} ms, number ${++this.#lastId}`;
    const onEnded = (): unknown => this.#waiting.delete(request);
    this.#waiting.set(request, { method, since: this.#network.clock.now() });
    this.#client.callWorker(method, Buffer.from(request), undefined, { timeoutMs }).then(onEnded, onEnded);
  }

  findStuck(): string | undefined {
    const now = this.#network.clock.now();
    const { ejectedWorkers, waitingCalls } = this.#client.stats();
    for (const worker of this.workers)
      if (worker.server.inFlight > 0 || ejectedWorkers.includes(worker.nodeId))
        worker.idleSince = Math.max(worker.idleSince, now);
    const idle = [...this.workers].filter(({ idleSince }) => now - idleSince > LONG_MS);
    // The others were sent to a worker that has crashed.
    if (waitingCalls < this.#waiting.size) return undefined;
    for (const [request, { method, since }] of this.#waiting) {
      const worker = now - since > LONG_MS ? idle.find(({ methods }) => methods.includes(method)) : undefined;
      if (worker) return `${method} (${request}) waits while ${worker.nodeId} is idle`;
    }
    return undefined;
  }
}

const METHODS = ['W.old', 'W.new'];
/** Callers know the first from a tag, and learn the second from refusals. */
const LIMITS = [{ maxServerCalls: 1 }, { maxCalls: 1 }];
const LONG_MS = 600;
