// The rows about workers in the table of docs/reference/failures.md, and streams that are only quiet.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { ClusterClient, type ClusterClientOptions } from '../../../../src/pool/client/cluster-client.ts';
import type { StrategyName } from '../../../../src/pool/routing/strategies.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import type { CallContext } from '../../../../src/rpc/calls/call-context.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';

const unary = rawMethod('Job.run', 'unary');
const stream = rawMethod('Job.watch', 'serverStreaming');
const RESUME = { resume: () => Buffer.from('rest') };

class Scene {
  readonly network = new TestCluster();
  readonly workers: TestNode[] = [];
  /** What the handlers of a worker do in place of their work. */
  readonly faults = new Map<string, () => Promise<never>>();
  runs = 0;
  caller!: TestNode;
  client!: ClusterClient;
  #count = 0;

  static async start(
    workers: number,
    options: ClusterClientOptions = {},
    strategy: StrategyName = 'leastConnections',
  ): Promise<Scene> {
    const scene = new Scene();
    scene.caller = await scene.network.node('caller');
    scene.client = new ClusterClient(new WorkerRegistry(scene.caller.cluster, strategy), options);
    for (let i = 0; i < workers; i++) await scene.addWorker();
    return scene;
  }

  /** A call takes as many milliseconds as it says. A stream sends its worker's name, and is then quiet for `quietMs`. */
  async addWorker(nodeId = `w${this.#count++}`, seeds = ['caller:1000']): Promise<TestNode> {
    const worker = await this.network.worker(nodeId, seeds);
    const work = async (ms: number, closing?: AbortSignal) => {
      await new Promise((resolve, reject) => {
        this.network.clock.schedule(ms, () => resolve(undefined));
        closing?.addEventListener('abort', () => reject(closing.reason));
      });
      await this.faults.get(nodeId)?.();
      return Buffer.from(nodeId);
    };
    const run = (ms: Uint8Array) => {
      this.runs++;
      return work(Number(String(ms)));
    };
    const quietMs = () => this.quietMs;
    async function* watch(request: Uint8Array, { closing }: CallContext) {
      if (String(request) === 'first') yield await work(5);
      yield await work(quietMs(), closing);
    }
    worker.server.registerMethod({ kind: 'unary', method: unary, handle: run });
    worker.server.registerMethod({ kind: 'serverStreaming', method: stream, handle: watch });
    this.workers.push(worker);
    await this.network.advance(1_000);
    return worker;
  }

  quietMs = 3_000;

  call(options = {}, ms = 3_000): Promise<string> {
    return this.client
      .channel()
      .unary(unary, Buffer.from(String(ms)), options)
      .then(String, ({ code }) => code);
  }

  async watch(options = {}, request = 'first', channel = this.client.channel()): Promise<string> {
    const items: string[] = [];
    try {
      for await (const item of channel.stream(stream, Buffer.from(request), options)) items.push(String(item));
    } catch (error) {
      items.push((error as RpcError).code);
    }
    return items.join();
  }

  get handlers(): number {
    return this.workers.reduce((sum, { server }) => sum + server.inFlight, 0);
  }
}

const throwing = (code: RpcError['code']) => () => Promise.reject(new RpcError(code, 'As planned'));
const hanging = () => new Promise<never>(() => undefined);

describe('a call in progress, when its worker', () => {
  const faults = {
    'shuts down': ({ workers }: Scene) => void workers[0]?.server.close(),
    'is killed': ({ network }: Scene) => network.crash('w0'),
    'is frozen': ({ network }: Scene) => network.partition(['w0'], ['caller', 'w1']),
    'throws an error': ({ faults }: Scene) => faults.set('w0', () => Promise.reject(new Error('As planned'))),
    'throws UNAVAILABLE': ({ faults }: Scene) => faults.set('w0', throwing('UNAVAILABLE')),
    hangs: ({ faults }: Scene) => faults.set('w0', hanging),
  };
  const kinds = {
    plain: (scene: Scene) => scene.call(),
    idempotent: (scene: Scene) => scene.call({ idempotent: true }),
    resuming: (scene: Scene) => scene.watch({ ...RESUME, timeoutMs: 50_000 }),
    'resuming with itemTimeoutMs': (scene: Scene) => scene.watch({ ...RESUME, itemTimeoutMs: 4_000 }),
  };
  for (const [fault, outcomes, event] of [
    ['shuts down', ['w0', 'w0', 'w0,w1', 'w0,w1'], 'left'],
    ['is killed', ['UNAVAILABLE', 'w1', 'w0,w1', 'w0,w1'], 'failed'],
    ['is frozen', ['UNAVAILABLE', 'w1', 'w0,w1', 'w0,w1'], 'failed'],
    ['throws an error', ['INTERNAL', 'INTERNAL', 'w0,INTERNAL', 'w0,INTERNAL'], 'alive'],
    ['throws UNAVAILABLE', ['UNAVAILABLE', 'w1', 'w0,w1', 'w0,w1'], 'alive'],
    ['hangs', ['DEADLINE_EXCEEDED', 'DEADLINE_EXCEEDED', 'w0,DEADLINE_EXCEEDED', 'w0,w1'], 'alive'],
  ] as const)
    for (const [index, [kind, begin]] of Object.entries(kinds).entries())
      it(`${fault}: ${kind} gives ${outcomes[index]}, and the worker is ${event}`, async () => {
        const scene = await Scene.start(1);
        const outcome = begin(scene);
        await scene.addWorker();
        faults[fault](scene);
        await scene.network.advance(12_000);
        assert.equal(scene.caller.cluster.node('w0')?.state, event);
        assert.match(await scene.network.run(outcome), new RegExp(`^${outcomes[index]}$`));
        if (kind === 'plain') assert.equal(scene.runs, 1);
      });
});

describe('later calls', () => {
  for (const [what, fault] of [
    ['always throws', () => Promise.reject(new Error('As planned'))],
    ['hangs', hanging],
  ] as const)
    for (const kind of ['calls', 'streams'])
      it(`avoid a worker that ${what} (${kind})`, async () => {
        const scene = await Scene.start(4, {}, 'roundRobin');
        scene.quietMs = 5;
        const one = () =>
          kind === 'calls' ? scene.call({ timeoutMs: 5_000 }, 5) : scene.watch({ ...RESUME, timeoutMs: 5_000 });
        const play = async (count: number) => {
          const outcomes: Promise<string>[] = [];
          for (; outcomes.length < count; await scene.network.advance(100)) outcomes.push(one(), one(), one(), one());
          return { outcomes };
        };
        await play(40);
        scene.faults.set('w0', fault);
        await play(100);
        const { outcomes: later } = await play(100);
        assert.deepEqual(scene.client.stats().ejectedWorkers, ['w0']);
        const failed = (await scene.network.run(Promise.all(later))).filter((outcome) => !/^w\d(,w\d)?$/.test(outcome));
        assert.ok(failed.length <= 4, failed.join());
        if (what === 'always throws') assert.match(scene.network.logs.join('\n'), /^w0 .*a handler failed/m);
      });
});

describe('subscriptions that are quiet', () => {
  async function subscribe(scene: Scene, options = {}, request = 'first'): Promise<string[]> {
    const ended: string[] = [];
    scene.quietMs = 1e9;
    for (let i = 0; i < 60; i++) void scene.watch(options, request).then((outcome) => ended.push(outcome));
    await scene.network.advance(500);
    return ended;
  }

  for (const [request, options] of [
    ['first', RESUME],
    ['none', RESUME],
    ['none', { idempotent: true }],
  ] as const)
    it(`survive any number of graceful restarts at no cost (${request === 'first' ? 'one item' : 'no item'}, ${Object.keys(options)})`, async () => {
      const scene = await Scene.start(2);
      const ended = await subscribe(scene, options, request);
      for (let restarts = 0; restarts < 5; restarts++) {
        await scene.addWorker();
        await scene.network.run((scene.workers.shift() as TestNode).server.close());
        for (let check = 0; check < 2; check++) {
          await scene.network.advance(1_000);
          const { retriesLeft, ejectedWorkers, attempts } = scene.client.stats();
          assert.deepEqual(
            [scene.handlers, retriesLeft >= 100, ejectedWorkers, attempts.hedge, ended],
            [60, true, [], 0, []],
          );
        }
      }
    });

  for (const [setting, options, isDoubled] of [
    [{}, {}, false],
    [{ hedging: true }, {}, true],
    [{}, { itemTimeoutMs: 100_000 }, true],
  ] as const)
    it(`${isDoubled ? 'may go' : 'do not go'} to a second worker with ${JSON.stringify({ ...setting, ...options })}`, async () => {
      const scene = await Scene.start(2, setting);
      await subscribe(scene);
      for (let i = 0; i < 2; i++) await scene.addWorker();
      await subscribe(scene, { idempotent: true, ...options }, 'none');
      await scene.network.advance(20_000);
      assert.equal(scene.client.stats().attempts.hedge > 0, isDoubled);
    });

  for (const graceMs of [10_000, 0])
    it(`survive graceful restarts of a single server, with graceMs ${graceMs}`, async () => {
      const scene = await Scene.start(0);
      scene.quietMs = 1e9;
      let worker = await scene.addWorker('server', []);
      const outcome = scene.watch(
        RESUME,
        'first',
        new Client('server:1000', { runtime: scene.network.host('client') }),
      );
      for (let restarts = 0; restarts < 6; restarts++) {
        await scene.network.advance(2_000);
        await scene.network.run(worker.server.close({ graceMs }));
        if (restarts === 5) scene.quietMs = 5;
        worker = await scene.addWorker('server', []);
      }
      assert.equal(await scene.network.run(outcome), 'server,server');
    });
});
