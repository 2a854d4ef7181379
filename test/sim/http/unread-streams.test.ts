import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { YieldCounter } from '../../../src/base/util/scheduler.ts';
import { Deferred } from '../../../src/base/util/wait.ts';
import { eventStream } from '../../../src/gateways/http/event-stream.ts';
import { HttpGateway } from '../../../src/http.ts';
import { Client, defineService, Server, stream } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { isCollected } from '../../support/collect-garbage.ts';

describe('streams of a gateway whose clients do not read', () => {
  it('let other calls go on, and receive no large item ahead', async () => {
    const { network, open, ping, made } = await started();
    const readers = [];
    for (let client = 0; client < 12; client++) readers.push(await open());
    await network.advance(10_000);
    assert.equal(await ping(), 204);
    assert.equal(made.count, 24);
    for (const read of readers) assert.match(await network.run(read()), /^data: "x/);
  });

  it('do not block other calls for good when they fill the memory of the worker', async () => {
    const { network, open, ping } = await started();
    const readers = [];
    for (let client = 0; client < 80; client++) readers.push(await open());
    await network.advance(130_000);
    assert.equal(await ping(), 204);
    assert.match(await network.run(readers[0]?.() ?? assert.fail()), /^event: error\n/);
  });

  it('may wait for as long as they like while they are few', async () => {
    const { network, open } = await started();
    const read = await open();
    await network.advance(600_000);
    assert.match(await network.run(read()), /^data: "x/);
  });

  it('go on over a slow link', async () => {
    const { network, open } = await started(40);
    const readers = await Promise.all(Array.from({ length: 7 }, open));
    for (const event of await network.run(Promise.all(readers.map((read) => read())))) assert.match(event, /^data: "x/);
  });

  it('go on when they are read slowly', async () => {
    const { network, open } = await started();
    const readers = [];
    for (let client = 0; client < 6; client++) readers.push(await open());
    for (let round = 0; round < 5; round++) {
      await network.advance(700);
      for (const event of await network.run(Promise.all(readers.map((read) => read()))))
        assert.match(event, /^data: "x/);
    }
  });
});

describe('a stream of a gateway that waits for its next item', () => {
  it('does not keep the last event', async () => {
    const { clock } = new TestNetwork();
    const silent = { next: () => new Promise<never>(() => undefined) };
    const events = eventStream(silent, Promise.resolve({ value: 'x'.repeat(10_000) }), {
      clock,
      counter: new YieldCounter(clock),
      toEvent: String,
      toError: () => assert.fail(),
    });
    const last = await events.next().then(({ value }) => new WeakRef(value as Uint8Array));
    void events.next();
    assert.ok(await isCollected(last));
    void events.return();
  });

  it('does not keep the item that the client has named as its last', async () => {
    const network = new TestNetwork();
    const service = defineService('S', { feed: { output: stream(z.array(z.string())), safe: true } });
    const feed = async function* (): AsyncGenerator<string[]> {
      yield ['a'];
      await new Promise(() => undefined);
    };
    let last: WeakRef<object> | undefined;
    const gateway = new HttpGateway(service.implement({ feed }), { runtime: network.host('gateway') });
    gateway.route('/feed', service.methods.feed, () => ({
      resume(request, item) {
        last = new WeakRef(item);
        return request;
      },
    }));
    const open = async (headers: Record<string, string>) =>
      (await network.run(gateway.fetch(new Request('http://gateway/feed', { headers })))).body?.getReader() ??
      assert.fail();
    const first = await open({});
    const [, id = ''] = /^id: (.*)/.exec(Buffer.from((await network.run(first.read())).value ?? '').toString()) ?? [];
    const second = await open({ 'last-event-id': id });
    assert.ok(await isCollected(last ?? assert.fail()));
    await Promise.all([first.cancel(), second.cancel()]);
  });
});

describe('small requests that take megabytes when they are checked', () => {
  const rows = JSON.stringify(new Array(500).fill({ 1023: 1 }));
  const post = { method: 'POST', headers: { 'content-type': 'application/json' }, body: `{"rows":${rows}}` };
  for (const [where, query, init] of [
    ['query', `?rows=${rows}`, {}],
    ['body', '', post],
  ] as const) {
    it(`count towards maxBufferedBytes until their calls end, in a ${where}`, async () => {
      const network = new TestNetwork();
      const service = defineService('S', { find: { input: z.object({ rows: z.array(z.unknown()) }), safe: true } });
      const gateway = new HttpGateway(service.implement({ find: () => undefined }), {
        runtime: network.host('gateway'),
        maxBufferedBytes: 2 ** 26,
      });
      const allowed = new Deferred<object>();
      gateway.route('/find', service.methods.find, () => allowed.promise);
      const find = async (): Promise<number> =>
        (await gateway.fetch(new Request(`http://gateway/find${query}`, init))).status;
      const waiting = Array.from({ length: 20 }, find);
      await network.advance(100);
      assert.equal(await network.run(find(), 120_000), 429);
      allowed.resolve({});
      await network.run(Promise.all(waiting));
      assert.equal(await network.run(find()), 204);
    });
  }
});

/** A worker that buffers 64 MiB, and streams a small item before items of 1 MB. */
async function started(latencyMs = 1) {
  const network = new TestNetwork({ latencyMs });
  const service = defineService('S', { ping: { safe: true }, feed: { output: stream(z.string()), safe: true } });
  const made = { count: 0 };
  async function* feed(): AsyncGenerator<string> {
    for (let item = 'first'; ; item = 'x'.repeat(1_000_000)) {
      made.count++;
      yield item;
    }
  }
  const server = new Server({
    cert: 'cert',
    key: 'key',
    runtime: network.host('worker'),
    tuning: { maxBufferedBytes: 2 ** 26 },
  });
  await network.run(server.register(service.implement({ ping: () => undefined, feed })).listen('worker:1'));
  const runtime = network.host('gateway');
  const gateway = new HttpGateway(
    new Client('worker:1', { runtime, tuning: { connectionCreditBytes: latencyMs > 1 ? 2 ** 16 : 2 ** 22 } }),
    { runtime },
  );
  gateway.route('/ping', service.methods.ping).route('/feed', service.methods.feed);
  const get = (path: string): Promise<Response> => network.run(gateway.fetch(new Request(`http://gateway${path}`)));
  const open = async (): Promise<() => Promise<string>> => {
    const reader = (await get('/feed')).body?.getReader() ?? assert.fail('no body');
    const read = async (): Promise<string> => Buffer.from((await reader.read()).value ?? '').toString('utf8', 0, 300);
    await network.run(read());
    return read;
  };
  return { network, open, made, ping: async () => (await get('/ping')).status };
}
