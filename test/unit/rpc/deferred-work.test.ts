import assert from 'node:assert/strict';
import { describe, it, type TestContext } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { Client, type Interceptor, Server } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { StepQuota } from '../../../src/util/turns.ts';
import { Deferred } from '../../../src/util/wait.ts';
import { type AnyMethod, rawMethod } from '../../../src/wire/method.ts';

describe('work that follows an await is spread over turns of the event loop', () => {
  it('in a handler', async (t) => {
    const { serve, send, work, expectTurns } = await start(t);
    serve(UNARY, async () => work(await Promise.resolve(0.25)));
    await expectTurns(send(1_000, UNARY));
  });

  it('behind an interceptor that lets many calls go on at once', async (t) => {
    const gate = new Deferred<void>();
    const { serve, send, work, expectTurns, network } = await start(t, [(next) => (call) => gate.promise.then(() => next(call))]);
    serve(UNARY, async () => work(await Promise.resolve(0.25)));
    const calls = send(1_000, UNARY);
    await network.advance(100);
    gate.resolve();
    await expectTurns(calls);
  });

  it('behind an interceptor, without changing the order of the calls', async (t) => {
    const { serve, send, work, expectTurns } = await start(t, [(next) => async (call) => next(await call)]);
    const seen: number[] = [];
    serve(UNARY, (request: Buffer) => {
      seen.push(Number(String(request)));
      return work(0.5);
    });
    let sent = 0;
    await expectTurns(send(500, UNARY, () => Buffer.from(String(sent++))));
    assert.deepEqual(seen, [...Array(500).keys()]);
  });

  for (const ending of ['END', 'CANCEL', 'a deadline', 'closing'] as const) {
    it(`when ${ending} ends many uploads at once`, async (t) => {
      const { serve, client, work, expectTurns, network } = await start(t);
      const [gate, done, controller] = [new Deferred<void>(), new Deferred<void>(), new AbortController()];
      let ended = 0;
      serve(UPLOAD, async (requests: AsyncIterator<unknown>) => {
        await Promise.allSettled([requests.next()]);
        if (++ended === 500) done.resolve();
        return work(0.25);
      });
      const silent = {
        [Symbol.asyncIterator]: () => ({ next: () => gate.promise.then(() => ({ done: true, value: undefined }) as const) }),
      };
      const options = { signal: controller.signal, timeoutMs: ending === 'a deadline' ? 105 : 0 };
      for (let call = 0; call < 500; call++) client.unary(UPLOAD, silent, options).catch(() => undefined);
      await network.advance(100);
      if (ending === 'a deadline') network.partition(['client'], ['server']);
      if (ending === 'END') gate.resolve();
      if (ending === 'CANCEL') controller.abort();
      if (ending === 'closing') void client.close();
      await expectTurns(done.promise);
    });
  }

  for (const [streams, items] of [
    [1, 2_000],
    [500, 2],
  ] as const) {
    it(`for ${items} items of each of ${streams} uploads`, async (t) => {
      const { serve, send, work, expectTurns, network } = await start(t);
      const gate = new Deferred<void>();
      serve(UPLOAD, async (requests: AsyncIterable<unknown>) => {
        for await (const _ of requests) work(0.2);
        return EMPTY;
      });
      const calls = send(streams, UPLOAD, async function* () {
        await gate.promise;
        for (let item = 0; item < items; item++) yield EMPTY;
      });
      await network.advance(100);
      gate.resolve();
      await expectTurns(calls);
    });
  }

  it('for the items of a stream to the client', async (t) => {
    const { serve, client, work, expectTurns } = await start(t);
    serve(DOWNLOAD, async function* () {
      for (let item = 0; item < 1_000; item++) yield work(0.5);
    });
    const read = async (): Promise<void> => {
      for await (const _ of client.stream(DOWNLOAD, EMPTY));
    };
    await expectTurns(read());
  });
});

describe('the work for many connections without a certificate is spread over turns of the event loop', () => {
  it('when their requests arrive together', async (t) => {
    const { serve, connect, work, expectTurns } = await start(t);
    serve(UNARY, () => work(2));
    const crowd = await connect(100, 'crowd');
    await expectTurns(Promise.all(crowd.map((client) => client.unary(UNARY, EMPTY))), 80);
  });

  it('when an interceptor lets their calls go on together', async (t) => {
    const gate = new Deferred<void>();
    const { serve, connect, work, expectTurns, network } = await start(t, [(next) => (call) => gate.promise.then(() => next(call))]);
    serve(UNARY, () => work(2));
    const calls = (await connect(100, 'crowd')).map((client) => client.unary(UNARY, EMPTY));
    await network.advance(100);
    gate.resolve();
    await expectTurns(Promise.all(calls), 80);
  });

  it('and those that wait are not starved by others that call again at once', async (t) => {
    const { serve, connect, work, expectTurns } = await start(t);
    let served = 0;
    serve(UNARY, () => work(++served && 2));
    const callAgain = async (client: Client): Promise<number> => {
      let calls = 0;
      for (; served < 600; calls++) await client.unary(UNARY, EMPTY);
      return calls;
    };
    const counts = Promise.all((await connect(60, 'crowd')).map(callAgain));
    await expectTurns(counts, 80);
    assert.ok(Math.min(...(await counts)) >= 8, `calls of each: ${await counts}`);
  });

  it('and another address does not wait for all of it', async (t) => {
    const { serve, connect, work, expectTurns } = await start(t);
    const order: number[] = [];
    serve(UNARY, ({ length }: Buffer) => work(order.push(length) && 2));
    const clients = [...(await connect(100, 'crowd')), ...(await connect(1, 'other'))];
    await expectTurns(Promise.all(clients.map((client, index) => client.unary(UNARY, Buffer.alloc(index)))), 80);
    assert.ok(order.indexOf(100) < 30, `it was call ${order.indexOf(100)}`);
  });
});

describe('a quota of steps', () => {
  it('wakes only some of those that wait in each turn, the oldest first', async () => {
    let tasks: (() => void)[] = [];
    const quota = new StepQuota({ now: () => 0, afterInput: (task) => void tasks.push(task) }, 640);
    const woken: number[] = [];
    for (let stream = 0; stream < 200; stream++) void quota.wait().then(() => woken.push(stream));
    const counts: number[] = [];
    while (tasks.length > 0) {
      const turn = tasks;
      tasks = [];
      for (const task of turn) await task();
      counts.push(woken.length);
    }
    assert.deepEqual(counts, [8, 88, 168, 200]);
    assert.deepEqual(woken, [...Array(200).keys()]);
  });
});

/** A server whose clock moves when its handlers `work`. */
async function start(t: TestContext, interceptors: Interceptor[] = []) {
  const network = new TestNetwork({ latencyMs: 0 });
  const runtime = network.host('server');
  const { clock } = runtime;
  let workedMs = 0;
  t.mock.method(clock, 'now', () => network.clock.now() + workedMs);
  const server = new Server({ cert: 'cert', key: 'key', runtime, interceptors });
  await network.run(server.listen('server:1'));
  const client = await network.run(Client.connect('server:1', { runtime: network.host('client') }));
  return {
    network,
    client,
    connect: (count: number, host: string) =>
      network.run(Promise.all(Array.from({ length: count }, () => Client.connect('server:1', { runtime: network.host(host) })))),
    serve: (method: AnyMethod, handle: (input: never) => unknown) => server.registerMethod({ kind: method.kind, method, handle } as never),
    send: (count: number, method: AnyMethod, request: () => unknown = () => EMPTY) =>
      Promise.all(Array.from({ length: count }, () => client.unary(method, request(), { timeoutMs: 0 }))),
    work(ms: number): Uint8Array {
      workedMs += ms;
      return EMPTY;
    },
    async expectTurns(calls: Promise<unknown>, mostMs = 50): Promise<void> {
      // The fake clock would run these tasks without letting promises settle between them.
      const tasks: (() => void)[] = [];
      t.mock.method(clock, 'afterInput', (task: () => void) => void tasks.push(task));
      let [isDone, longestMs] = [false, 0];
      const done = calls.finally(() => (isDone = true));
      for (let turn = 0; turn < 10_000 && !isDone; turn++) {
        const before = workedMs;
        await network.advance(1);
        for (const task of tasks.splice(0)) await setImmediate(task());
        longestMs = Math.max(longestMs, workedMs - before);
      }
      assert.ok(isDone, 'the calls did not end');
      await done;
      assert.ok(workedMs > 100 && longestMs < mostMs, `${longestMs} of ${workedMs} ms in one turn`);
    },
  };
}

const EMPTY = new Uint8Array(0);
const UNARY = rawMethod('T.work');
const UPLOAD = rawMethod('T.upload', 'clientStreaming');
const DOWNLOAD = rawMethod('T.download', 'serverStreaming');
