import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { describe, it } from 'node:test';
import { waitFor } from '../../../../src/base/util/wait.ts';
import {
  type CallContext,
  type Channel,
  Client,
  type Interceptor,
  intercept,
  RpcError,
  rawMethod,
  type StreamOptions,
} from '../../../../src/index.ts';
import { hostOf } from '../../../../src/pool/workers/pool-host.ts';
import { isCollected } from '../../../support/collect-garbage.ts';
import { Cache, Mesh } from '../../../support/mesh.ts';

const echo = rawMethod('Feed.echo');
const METHODS = {
  'a stream': rawMethod('Feed.items', 'serverStreaming'),
  'a stream both ways': rawMethod('Feed.both', 'bidirectional'),
};
const pass: Interceptor = (next) => next;
/** What the handler does after its three items. */
const ENDINGS = { 'has ended': 'end', 'has failed': 'fail', 'has timed out': 'hang' };
const WAYS = [
  'a client',
  'a client that connects first',
  'a client with interceptors',
  'a member',
  'a pool',
  'an intercepted pool',
] as const;

describe('a stream that its reader has dropped', () => {
  for (const way of WAYS)
    for (const [kind, method] of Object.entries(METHODS))
      for (const resumes of [false, true])
        it(`holds neither the signal nor the process once its call is over: ${kind} of ${way}${resumes ? ', with resume' : ''}`, async () => {
          const { mesh, channel, callsInFlight } = await start(way);
          const { signal } = new AbortController();
          for (const [name, ending] of Object.entries(ENDINGS)) {
            const request = method.kind === 'bidirectional' ? [Buffer.from(ending)] : Buffer.from(ending);
            const options = { signal, timeoutMs: 2_000, ...(resumes && { resume: () => request }) };
            await mesh.network.run(channel.stream(method, request, options).next());
            await mesh.network.advance(2_100);
            assert.deepEqual([name, getEventListeners(signal, 'abort').length, callsInFlight()], [name, 0, 0]);
          }
        });

  for (const way of WAYS)
    for (const resume of [undefined, () => HANG])
      it(`is still cancelled by its signal while its call runs: ${way}${resume ? ', with resume' : ''}`, async () => {
        const { mesh, channel, contexts, callsInFlight } = await start(way);
        const controller = new AbortController();
        await mesh.network.run(
          channel.stream(METHODS['a stream'], HANG, { signal: controller.signal, ...(resume && { resume }) }).next(),
        );
        await mesh.network.advance(5_000);
        assert.equal(callsInFlight(), way.includes('client') ? 0 : 1);
        controller.abort();
        await mesh.network.advance(100);
        assert.deepEqual([contexts.map(({ signal }) => signal.aborted), callsInFlight()], [[true], 0]);
      });

  it('of a broadcast leaves the signal', async () => {
    const { mesh, workers } = await start('a pool');
    const { signal } = new AbortController();
    const client = (channel: Channel) => ({
      items: (options: StreamOptions<never, never>) => channel.stream(METHODS['a stream'], END, options as never),
    });
    await mesh.network.run(workers.broadcast({ client }).items({ signal }).next());
    await mesh.network.advance(100);
    assert.equal(getEventListeners(signal, 'abort').length, 0);
  });

  it('is garbage although its signal lives on', async () => {
    const { mesh, channel } = await start('a pool');
    const { signal } = new AbortController();
    const peek = async (): Promise<WeakRef<object>> => {
      const request = Buffer.from('end');
      await mesh.network.run(channel.stream(METHODS['a stream'], request, { signal }).next());
      return new WeakRef(request);
    };
    const request = await peek();
    await mesh.network.advance(5_000);
    assert.deepEqual([await isCollected(request), signal.aborted], [true, false]);
  });

  for (const [when, abortMs] of Object.entries({ before: 500, during: 3_000 }))
    it(`does not delay a close once its signal has aborted, ${when} that close`, async () => {
      const { mesh, channel, close } = await start('a pool');
      const { clock } = mesh.network;
      const controller = new AbortController();
      const items = channel.stream(METHODS['a stream'], END, { signal: controller.signal });
      await mesh.network.run(items.next());
      const dueAt = clock.now() + Math.max(abortMs, 1_000);
      clock.schedule(abortMs, () => controller.abort());
      await mesh.network.advance(1_000);
      await mesh.network.run(close());
      assert.ok(Math.abs(clock.now() - dueAt) < 100, `${clock.now() - dueAt} ms late`);
      await items.return?.();
    });
});

describe('the reader of a call that is over', () => {
  it('may stop reading without changing the exit status', async () => {
    const { nodes, network } = await Mesh.start('a');
    const items = Cache.client(nodes.seed.workers.channel()).watch(3)[Symbol.asyncIterator]();
    await network.run(items.next());
    await network.run(nodes.seed.close());
    assert.equal(nodes.seed.callState, 'possible');
    assert.equal((await items.next()).value, 'a');
  });

  for (const way of ['a member', 'a pool'] as const) {
    it(`finishes its items, and a call for each, before ${way} closes`, async () => {
      const { mesh, channel, close } = await start(way);
      const log: string[] = [];
      const read = async (): Promise<void> => {
        for await (const item of channel.stream(METHODS['a stream'], END)) {
          await waitFor(undefined, { clock: mesh.network.clock, ms: 15_000 });
          log.push(String(Buffer.from(await channel.unary(echo, item))));
        }
      };
      const reading = read();
      await mesh.network.advance(10_000);
      await mesh.network.run(Promise.all([reading, close({ graceMs: 60_000 }).then(() => log.push('closed'))]));
      assert.deepEqual(log, ['1', '2', '3', 'closed']);
    });

    it(`gets its items after ${way} has closed`, async () => {
      const { mesh, channel, close } = await start(way);
      const items = channel.stream(METHODS['a stream'], END);
      await mesh.network.run(items.next());
      await mesh.network.run(close());
      assert.deepEqual(await mesh.network.run(rest(items)), ['2', '3']);
    });
  }

  it('is cut off with a warning when the grace period is over', async () => {
    const { mesh, channel, close } = await start('a member');
    const items = channel.stream(METHODS['a stream'], END);
    await mesh.network.run(items.next());
    await mesh.network.run(close({ graceMs: 5_000 }));
    assert.match(mesh.network.logs.join('\n'), /raise graceMs, or end streams first/);
    await items.return?.();
  });

  it('resumes it long after it has failed, from a pool that has gone to sleep, and can cancel it again', async () => {
    const { mesh, channel, contexts, callsInFlight } = await start('a pool');
    const controller = new AbortController();
    const items = channel.stream(METHODS['a stream'], Buffer.from('fail'), {
      signal: controller.signal,
      resume: () => HANG,
    });
    await mesh.network.run(items.next());
    await mesh.network.advance(300_000);
    for (const expected of '231')
      assert.equal(String(Buffer.from((await mesh.network.run(items.next())).value)), expected);
    assert.equal(callsInFlight(), 1);
    controller.abort();
    await mesh.network.advance(100);
    assert.deepEqual([contexts[1]?.signal.aborted, callsInFlight()], [true, 0]);
  });

  it('gets an error in place of a resumption once the pool has closed, and does not wake it', async () => {
    const { mesh, channel, close } = await start('a pool');
    const items = channel.stream(METHODS['a stream'], Buffer.from('fail'), { resume: () => END });
    await mesh.network.run(items.next());
    await mesh.network.advance(10_000);
    await mesh.network.run(close());
    await assert.rejects(mesh.network.run(rest(items)), { code: 'CANCELLED' });
    await mesh.network.advance(500);
    assert.equal(mesh.nodes.seed?.server.inFlight, 0);
  });

  it('does not resume it if its signal has aborted meanwhile', async () => {
    const { mesh, channel, contexts } = await start('an intercepted pool');
    const controller = new AbortController();
    const items = channel.stream(METHODS['a stream'], Buffer.from('fail'), {
      signal: controller.signal,
      resume: () => END,
    });
    await mesh.network.run(items.next());
    await mesh.network.advance(100);
    controller.abort();
    await assert.rejects(mesh.network.run(rest(items)), { code: 'CANCELLED' });
    assert.equal(contexts.length, 1);
  });
});

describe('a stream that an interceptor of the connection makes again after a pause', () => {
  for (const readerPauseMs of [0, 5_000])
    it(`holds the process while its reader waits, which pauses for ${readerPauseMs} ms first`, async () => {
      const { mesh } = await start('a pool');
      const { clock } = mesh.network;
      const retry: Interceptor = (next) => async (call) => {
        if (call.method.name !== METHODS['a stream'].name) return next(call);
        return (async function* () {
          try {
            yield* (await next(call)) as AsyncIterable<unknown>;
          } catch {
            await waitFor(undefined, { clock, ms: 500 });
            yield* (await next({ ...call, request: HANG })) as AsyncIterable<unknown>;
          }
        })();
      };
      const { workers } = mesh.pool({ connection: { interceptors: [retry] } });
      const ownCalls = hostOf(workers.registry.source)?.ownCalls;
      const items = workers.channel().stream(METHODS['a stream'], Buffer.from('fail'), { timeoutMs: 20_000 });
      await mesh.network.run(items.next());
      await mesh.network.advance(readerPauseMs);
      for (const _ of '23') await mesh.network.run(items.next());
      const fourth = items.next();
      const counts = [];
      for (const ms of [200, 1_000, 30_000]) {
        await mesh.network.advance(ms);
        counts.push(ownCalls?.size);
      }
      assert.deepEqual([counts, (await fourth).done], [[1, 1, 0], false]);
    });
});

describe('a signal that is null', () => {
  for (const way of WAYS)
    it(`is no signal for the streams of ${way}`, async () => {
      const { mesh, channel } = await start(way);
      for (const method of Object.values(METHODS))
        for (const more of [{}, { resume: (same) => same }]) {
          const items = channel.stream(method, method.kind === 'bidirectional' ? [END] : END, {
            signal: null,
            ...more,
          });
          assert.deepEqual(await mesh.network.run(rest(items)), ['1', '2', '3']);
        }
    });
});

describe("an interceptor's signal", () => {
  it('aborts between two reads of a stream that the interceptor makes itself', async () => {
    const { mesh, channel } = await start('a client');
    const signals: (AbortSignal | undefined)[] = [];
    const cache: Interceptor = () => async (call) => {
      signals.push(call.signal);
      return (async function* () {
        yield END;
      })();
    };
    const controller = new AbortController();
    await mesh.network.run(
      intercept(channel, [cache]).stream(METHODS['a stream'], END, { signal: controller.signal }).next(),
    );
    controller.abort('why');
    assert.equal(signals[0]?.reason, 'why');
  });

  for (const way of ['a client', 'a pool'] as const) {
    const DERIVED = {
      'AbortSignal.any': (signal: AbortSignal) => AbortSignal.any([signal]),
      'a controller of its own'(signal: AbortSignal) {
        const own = new AbortController();
        signal.addEventListener('abort', () => own.abort());
        return own.signal;
      },
    };
    for (const [how, derive] of Object.entries(DERIVED))
      it(`cancels the call of ${way} between two reads, through ${how}`, async () => {
        const { mesh, channel, contexts } = await start(way);
        const deriving: Interceptor = (next) => (call) => next({ ...call, signal: derive(call.signal as AbortSignal) });
        const controller = new AbortController();
        await mesh.network.run(
          intercept(channel, [deriving]).stream(METHODS['a stream'], HANG, { signal: controller.signal }).next(),
        );
        await mesh.network.advance(100);
        controller.abort();
        await mesh.network.advance(100);
        assert.equal(contexts[0]?.signal.aborted, true);
      });
  }

  it('aborts after the call is over, for as long as the interceptor listens', async () => {
    const { mesh, channel } = await start('a client');
    let aborts = 0;
    const listening: Interceptor = (next) => async (call) => {
      const items = await next(call);
      call.signal?.addEventListener('abort', () => aborts++);
      return items;
    };
    const controller = new AbortController();
    await mesh.network.run(
      intercept(channel, [listening]).stream(METHODS['a stream'], END, { signal: controller.signal }).next(),
    );
    await mesh.network.advance(100);
    controller.abort();
    assert.equal(aborts, 1);
  });

  it('aborts while the interceptor waits to make a call again', async () => {
    const { mesh, channel } = await start('a client');
    const retry: Interceptor = (next) => async (call) =>
      (async function* () {
        try {
          yield* (await next(call)) as AsyncIterable<unknown>;
        } catch {
          await new Promise((_, reject) =>
            call.signal?.addEventListener('abort', () => reject(new RpcError('CANCELLED', 'it stopped waiting'))),
          );
        }
      })();
    const controller = new AbortController();
    const reading = rest(
      intercept(channel, [retry]).stream(METHODS['a stream'], Buffer.from('fail'), { signal: controller.signal }),
    );
    await mesh.network.advance(1_000);
    controller.abort();
    await assert.rejects(mesh.network.run(reading), /it stopped waiting/);
  });
});

const END = Buffer.from('end');
const HANG = Buffer.from('hang');

async function rest(items: AsyncIterable<Uint8Array>): Promise<string[]> {
  const texts = [];
  for await (const item of items) texts.push(String(Buffer.from(item)));
  return texts;
}

async function start(way: (typeof WAYS)[number]) {
  const mesh = await Mesh.start();
  const contexts: CallContext[] = [];
  async function* handle(
    request: Uint8Array | AsyncIterator<Uint8Array>,
    context: CallContext,
  ): AsyncGenerator<Uint8Array> {
    contexts.push(context);
    const ending = String(Buffer.from(request instanceof Uint8Array ? request : (await request.next()).value));
    for (const item of '123') yield Buffer.from(item);
    if (ending === 'fail') throw new RpcError('UNAVAILABLE', 'The source is gone');
    if (ending === 'hang') await new Promise(() => undefined);
  }
  const methods = [
    ...Object.values(METHODS).map((method) => ({ kind: method.kind, method, handle })),
    { kind: 'unary', method: echo, handle: (bytes: Uint8Array) => bytes },
  ];
  await mesh.node('worker', { tags: { role: 'worker' }, services: [{ name: 'Feed', methods: methods as never }] });
  const caller = way === 'a member' ? await mesh.node('caller') : mesh.pool();
  const { workers } = caller;
  const client = new Client('worker:1', {
    runtime: mesh.network.host('client'),
    interceptors: way === 'a client with interceptors' ? [pass] : [],
  });
  if (way === 'a client') await mesh.network.run(client.connect());
  const pooled = way === 'an intercepted pool' ? intercept(workers.channel(), [pass]) : workers.channel();
  const channel: Channel = way.includes('client') ? client : pooled;
  return {
    mesh,
    channel,
    workers,
    contexts,
    close: (options?: { graceMs: number }) => caller.close(options),
    callsInFlight: () => hostOf(workers.registry.source)?.ownCalls.size,
  };
}
