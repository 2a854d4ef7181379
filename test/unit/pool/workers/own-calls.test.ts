import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { waitFor } from '../../../../src/base/util/wait.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { type ClusterNode, type JoinOptions, joinCluster } from '../../../../src/node/join-cluster.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { OwnCalls } from '../../../../src/pool/workers/own-calls.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import type { CallContext } from '../../../../src/rpc/calls/call-context.ts';
import type { CallOptions, StreamOptions } from '../../../../src/rpc/calls/channel.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { FakeClock } from '../../../../src/testing/fake-clock.ts';
import { TestNetwork } from '../../../../src/testing.ts';
import { garbageCollector } from '../../../support/collect-garbage.ts';

const sleep = rawMethod('Work.sleep');
const count = rawMethod('Work.count', 'serverStreaming');
const resuming: StreamOptions<Uint8Array, Uint8Array> = {
  resume: (_request, _last, items) => Buffer.from(String(items)),
};

describe('the streams of a caller', () => {
  it('stop counting when their reader has dropped them', async () => {
    const clock = new FakeClock();
    const calls = new OwnCalls(clock);
    const collect = garbageCollector();
    const open = () => calls.stream(() => ({ next: async () => ({ value: 1 }) }), { method: count, options: {} });
    const kept = open();
    await kept.next();
    clock.advance(1_000);
    await (() => open().next())();
    clock.advance(1_000);
    for (let round = 0; round < 20 && calls.size > 1; round++) await setImmediate(collect());
    assert.equal(calls.size, 1);
    await kept.return?.();
    assert.equal(calls.size, 0);
  });
});

describe('a caller that shuts down', () => {
  it('lets a plain call finish, and its then run', async () => {
    const scene = await start();
    const call = scene.call(3_000);
    assert.ok((await scene.close()) < 3_500);
    assert.deepEqual([call.outcome, scene.begun, scene.warnings()], ['a', ['a'], []]);
  });

  it('lets calls finish that wait in the queue', async () => {
    const scene = await start({ capacity: 1 });
    const calls = [scene.call(2_000), scene.call(2_000), scene.call(2_000)];
    await scene.close();
    assert.deepEqual(
      calls.map(({ outcome }) => outcome),
      ['a', 'a', 'a'],
    );
  });

  it('sends a waiting call to a worker that joins meanwhile', async () => {
    const scene = await start({ capacity: 1 });
    const calls = [scene.call(8_000), scene.call(1_000)];
    const closed = scene.caller.close();
    await scene.advance(2_000);
    await scene.worker('b');
    await scene.run(closed);
    assert.deepEqual([calls[0]?.outcome, calls[1]?.outcome], ['a', 'b']);
  });

  it('retries an idempotent call', async () => {
    const scene = await start();
    scene.failures = 1;
    const call = scene.call(2_000, { idempotent: true });
    await scene.close();
    assert.deepEqual([call.outcome, scene.begun], ['a', ['a', 'a']]);
  });

  it('lets a stream finish, and the calls that its reader makes', async () => {
    const scene = await start();
    const stream = scene.read({}, () => scene.caller.workers.callWorker(sleep.name, Buffer.from('10')));
    await scene.close();
    assert.equal(stream.outcome, '0 1 2 3');
  });

  it('resumes a stream at another worker', async () => {
    const scene = await start();
    const stream = scene.read(resuming);
    await scene.advance(100);
    await scene.worker('b');
    const closed = scene.caller.close();
    await scene.advance(1_500);
    await scene.run(scene.a.close({ graceMs: 0 }));
    await scene.run(closed);
    assert.deepEqual([stream.outcome, scene.begun], ['0 1 2 3', ['a', 'b']]);
  });

  it('waits for callAllWorkers, and for a cluster client that the program made', async () => {
    for (const call of [
      (node: ClusterNode) =>
        node.workers.callAllWorkers(sleep.name, Buffer.from('3000')).then(([first]) => String(first?.ok)),
      (node: ClusterNode) =>
        new ClusterClient(new WorkerRegistry(node.cluster))
          .callWorker(sleep.name, Buffer.from('3000'))
          .then(() => 'true'),
    ]) {
      const scene = await start();
      const followed = follow(call(scene.caller));
      await scene.close();
      assert.equal(followed.outcome, 'true');
    }
  });

  it('cancels what is left after graceMs, lets each catch run, and logs it', async () => {
    const scene = await start({ capacity: 3 });
    const calls = [scene.call(9_000), scene.call(9_000, { idempotent: true }), scene.read(resuming), scene.call(9_000)];
    const tookMs = await scene.close(2_000);
    assert.ok(tookMs >= 2_000 && tookMs < 2_100, `${tookMs}`);
    for (const { outcome } of calls) assert.equal(outcome, 'CANCELLED');
    assert.match(
      scene.warnings().join(),
      /calls to workers were cancelled, because the node closed before they ended.*calls=4 graceMs=2000/,
    );
    await scene.advance(10_000);
    assert.equal(scene.begun.length, 3);
  });

  it('cancels a stream that is between two resumptions after graceMs', async () => {
    const scene = await start();
    scene.failures = 1;
    const stream = scene.read({ resume: () => new Promise<never>(() => undefined) });
    await scene.close(3_000);
    assert.equal(stream.outcome, 'CANCELLED');
  });

  it('lets a close task with the same graceMs end its calls first, as a gateway does', async () => {
    const scene = await start();
    const abort = new AbortController();
    const call = scene.call(9_000, { signal: abort.signal });
    scene.caller.server.onClose(() => waitFor(undefined, { clock: scene.clock, ms: 2_005 }).then(() => abort.abort()));
    await scene.close(2_000);
    assert.deepEqual([abort.signal.aborted, call.outcome, scene.warnings()], [true, 'CANCELLED', []]);
  });

  it('cancels at once with graceMs: 0', async () => {
    const scene = await start();
    const calls = [scene.call(3_000), scene.read(resuming)];
    assert.ok((await scene.close(0)) < 500);
    assert.deepEqual([calls[0]?.outcome, calls[1]?.outcome, scene.warnings()], ['CANCELLED', 'CANCELLED', []]);
  });

  it('has one graceMs for the calls that it serves and those that it has made', async () => {
    const scene = await start();
    const served = follow(scene.caller.workers.callWorker(sleep.name, Buffer.from('25000')).then(String));
    const made = follow(scene.a.workers.callWorker('Work.missing', Buffer.alloc(0), 'role=absent').then(String));
    await scene.advance(100);
    assert.ok((await scene.close(2_000, scene.a)) < 2_500);
    assert.deepEqual([served.outcome, made.outcome], ['UNAVAILABLE', 'CANCELLED']);
  });

  it('gives the calls that it serves all of graceMs after its close tasks, as a server does', async () => {
    const scene = await start();
    const client = new Client('a:4000', { runtime: scene.host('user') });
    await scene.run(client.unary(sleep, Buffer.from('1')));
    scene.a.server.onClose(() => waitFor(undefined, { clock: scene.clock, ms: 8_000 }));
    const closed = scene.a.close();
    await scene.advance(7_000);
    const late = follow(client.unary(sleep, Buffer.from('5000')).then(String));
    await scene.run(closed);
    assert.equal(late.outcome, 'a');
  });

  it('sends no new calls, so that a loop ends with its call in flight', async () => {
    const scene = await start();
    const loop = async (ms: number): Promise<string> => {
      for (;;) await scene.caller.workers.callWorker(sleep.name, Buffer.from(String(ms)));
    };
    const loops = [follow(loop(1_000)), follow(loop(3_000))];
    const closed = scene.caller.close();
    await scene.advance(2_000);
    const late = scene.read({});
    assert.equal(loops[0]?.outcome, undefined);
    await scene.run(closed, 1_500);
    assert.deepEqual([loops[0]?.outcome, loops[1]?.outcome, late.outcome], ['CANCELLED', 'CANCELLED', 'CANCELLED']);
    assert.deepEqual([scene.begun.length, scene.warnings()], [2, []]);
    await assert.rejects(scene.run(loop(1)), {
      code: 'CANCELLED',
      notTaken: true,
      message: /was not sent, because this node is closing/,
    });
  });

  it('does not wait for streams that were never read, left, aborted or read to their end', async () => {
    const idle = await (await start()).close();
    const scene = await start();
    const abort = new AbortController();
    const open = (options = {}) => scene.caller.workers.channel().stream(count, Buffer.from('0'), options);
    const [left, aborted] = [open(), open({ signal: abort.signal }), open()];
    scene.read({});
    await scene.run(Promise.all([left.next(), aborted.next()]));
    await scene.run(Promise.resolve(left.return?.()));
    abort.abort();
    await scene.advance(5_000);
    assert.ok(idle < 500 && (await scene.close()) < 500);
  });

  for (const [when, abortMs] of Object.entries({ before: 0, during: 3_000 }))
    it(`stops waiting for the unread items of a finished call when its signal aborts ${when} the close`, async () => {
      const scene = await start();
      const abort = new AbortController();
      const items = scene.caller.workers.channel().stream(count, Buffer.from('0'), { signal: abort.signal });
      await scene.run(items.next());
      // The worker sends the other three items meanwhile, and ends the call.
      await scene.advance(5_000);
      if (abortMs === 0) abort.abort();
      else scene.clock.schedule(abortMs, () => abort.abort());
      const tookMs = await scene.close();
      assert.ok(tookMs >= abortMs && tookMs < abortMs + 500, `the close took ${tookMs} ms`);
      assert.deepEqual(scene.warnings(), []);
      await items.return?.();
    });
});

describe('a call that is made with context.callOptions()', () => {
  for (const kind of ['unary', 'serverStreaming'] as const)
    it(`waits with the priority of the outer call: ${kind}`, async () => {
      const scene = await start({ capacity: 1 });
      const order: string[] = [];
      const channel = scene.caller.workers.channel();
      const unary = async (name: Uint8Array, context: CallContext): Promise<Uint8Array> => {
        await channel.unary(sleep, Buffer.from('100'), context.callOptions());
        order.push(String(name));
        return name;
      };
      async function* stream(name: Uint8Array, context: CallContext): AsyncGenerator<Uint8Array> {
        for await (const _ of channel.stream(count, Buffer.from('3'), context.callOptions())) order.push(String(name));
        yield name;
      }
      const method = rawMethod('Hop.run', kind);
      scene.caller.server.register({
        name: 'Hop',
        methods: [kind === 'unary' ? { kind, method, handle: unary } : { kind, method, handle: stream }],
      });
      const client = new Client('caller:4000', { runtime: scene.host('user') });
      const ask = (name: string, priority: number): Promise<unknown> =>
        kind === 'unary'
          ? client.unary(method, Buffer.from(name), { priority })
          : client.stream(method, Buffer.from(name), { priority }).next();
      scene.call(1_000);
      await scene.advance(200);
      await scene.run(Promise.all([ask('low', -5), ask('plain', 0), ask('urgent', 5)]));
      assert.deepEqual(order, ['urgent', 'plain', 'low']);
    });
});

interface Followed {
  /** The response, or the code of the error. */
  outcome: string | undefined;
}

function follow(call: Promise<string>): Followed {
  const followed: Followed = { outcome: undefined };
  void call.catch((error: RpcError) => error.code).then((outcome) => Object.assign(followed, { outcome }));
  return followed;
}

async function start({ capacity = 10 } = {}): Promise<Scene> {
  const scene = new Scene();
  scene.capacity = capacity;
  scene.a = await scene.worker('a');
  scene.caller = await scene.join('caller', { workers: {} });
  await scene.advance(1_000);
  return scene;
}

/** A caller and its workers. `Work.sleep` takes as long as its request says, and `Work.count` counts from its request to 3, once a second. */
class Scene extends TestNetwork {
  /** The worker of each handler that began. */
  readonly begun: string[] = [];
  /** How many handlers are yet to fail with a retryable error. */
  failures = 0;
  capacity = 0;
  a!: ClusterNode;
  caller!: ClusterNode;

  join(name: string, options: JoinOptions): Promise<ClusterNode> {
    return this.run(
      joinCluster({
        nodeId: name,
        listen: `${name}:4000`,
        seeds: name === 'a' ? [] : ['a:4000'],
        runtime: this.host(name),
        ...options,
      }),
    );
  }

  worker(name: string): Promise<ClusterNode> {
    const methods = [
      { kind: 'unary', method: sleep, handle: (ms: Uint8Array) => this.#sleep(name, Number(String(ms))) },
      { kind: 'serverStreaming', method: count, handle: (from: Uint8Array) => this.#count(name, Number(String(from))) },
    ] as const;
    return this.join(name, {
      tags: { role: 'worker' },
      services: [{ name: 'Work', methods, capacity: this.capacity }],
    });
  }

  call(ms: number, options: CallOptions = {}): Followed {
    return follow(
      this.caller.workers
        .channel()
        .unary(sleep, Buffer.from(String(ms)), options)
        .then(String),
    );
  }

  read(options: StreamOptions<Uint8Array, Uint8Array>, onItem?: () => Promise<unknown>): Followed {
    const read = async (): Promise<string> => {
      const items: string[] = [];
      for await (const item of this.caller.workers.channel().stream(count, Buffer.from('0'), options as never)) {
        await onItem?.();
        items.push(String(item));
      }
      return items.join(' ');
    };
    return follow(read());
  }

  /** Returns how long closing took. */
  async close(graceMs?: number, node = this.caller): Promise<number> {
    const startedAt = this.clock.now();
    await this.run(node.close(graceMs === undefined ? {} : { graceMs }));
    return this.clock.now() - startedAt;
  }

  warnings(): string[] {
    return this.logs.filter((line) => /^caller .*warn/i.test(line));
  }

  async #sleep(name: string, ms: number): Promise<Uint8Array> {
    this.begun.push(name);
    await waitFor(undefined, { clock: this.clock, ms });
    this.#failIfDue();
    return Buffer.from(name);
  }

  async *#count(name: string, from: number): AsyncGenerator<Uint8Array> {
    this.begun.push(name);
    for (let i = from; i <= 3; i++) {
      await waitFor(undefined, { clock: this.clock, ms: 1_000 });
      yield Buffer.from(String(i));
      this.#failIfDue();
    }
  }

  #failIfDue(): void {
    if (this.failures-- > 0) throw new RpcError('UNAVAILABLE', 'Try again', { retryAfterMs: 500 });
  }
}
