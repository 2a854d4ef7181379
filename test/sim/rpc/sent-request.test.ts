import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { createPool, joinCluster } from '../../../src/cluster.ts';
import { Client, defineService, intercept, RpcError, stream } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';

const rows = z.array(z.string());
const Rows = defineService('Rows', {
  save: { input: rows, output: z.string() },
  label: { input: rows, output: z.string() },
  list: { input: rows, output: stream(z.string()) },
  upload: { input: [rows, stream(z.string())], output: z.string() },
  page: { input: z.object({ from: z.int() }), output: stream(z.int()) },
});

async function start(via, interceptorsFor = () => []) {
  const network = new TestNetwork();
  const sleep = (ms) => new Promise((resolve) => network.clock.schedule(ms, resolve));
  const saved = [];
  const service = Rows.implement({
    save: ([first = 'nothing']) => saved[saved.push(first) - 1],
    label: (_, { metadata }) => `${metadata.name} ${metadata.bytes?.[0]}`,
    async *list(batch) {
      yield* batch;
    },
    upload: async (batch, items) => `${batch} ${await collect(items)}`,
    async *page({ from }) {
      yield from;
      if (from === 0) throw new RpcError('UNAVAILABLE', 'The database restarts');
    },
  });
  const tags = { role: 'worker' };
  await network.run(joinCluster({ runtime: network.host('worker'), listen: 'worker:4001', tags, services: [service] }));
  const [runtime, interceptors] = [network.host('caller'), interceptorsFor(sleep)];
  const channel =
    via === 'a client'
      ? new Client('worker:4001', { runtime, interceptors })
      : createPool({ seeds: ['worker:4001'], runtime }).workers.channel();
  return { network, saved, channel, client: Rows.client(channel), run: (promise) => network.run(promise) };
}

async function collect(items) {
  const all = [];
  for await (const item of items) all.push(item);
  return all;
}

for (const via of ['a client', 'a pool'])
  describe(`a call that waits in ${via}`, () => {
    it('sends its request as it was', async () => {
      const { client, run } = await start(via);
      const [batch, items] = [['a'], ['b', 'c']];
      const calls = [client.save(batch), collect(client.list(batch)), client.upload(batch, items)];
      batch.length = items.length = 0;
      assert.deepEqual(await run(Promise.all(calls)), ['a', ['a'], 'a b,c']);
    });

    it('sends its options as they were, also if they are inherited', async () => {
      const { client, run } = await start(via);
      const metadata = { name: 'Ada', bytes: Uint8Array.of(1) };
      const calls = [client.label([], { metadata }), client.label([], Object.create({ metadata }))];
      metadata.name = 'Grace';
      metadata.bytes[0] = 2;
      assert.deepEqual(await run(Promise.all(calls)), ['Ada 1', 'Ada 1']);
    });

    it('fails if its request was invalid, although the request has become valid', async () => {
      const { client, run, saved } = await start(via);
      const batch = [() => 'row'];
      const call = client.save(batch);
      batch.length = 0;
      await assert.rejects(run(call), { code: 'INVALID_ARGUMENT' });
      assert.deepEqual(saved, []);
    });

    it('fails behind 32 MB of other requests if its request has changed, and only then', async () => {
      const { client, run } = await start(via);
      const text = 'x'.repeat(1_000_000);
      const batches = Array.from({ length: 38 }, (_, index) => [`${index}`, text]);
      const calls = batches.map((batch) => client.save(batch).catch(({ message }) => message));
      for (const index of [0, 36]) batches[index][0] = 'changed';
      const results = await run(Promise.all(calls));
      assert.deepEqual([results[0], results[35], results[37]], ['0', '35', '37']);
      assert.match(results[36], /changed while its call waited.*pass a new object to each call/u);
    });

    it('resumes from its request as it was', async () => {
      const { client, run } = await start(via);
      const request = { from: 0 };
      const items = client.page(request, { resume: ({ from }, _, count) => ({ from: from + count }) });
      request.from = 50;
      assert.deepEqual(await run(collect(items)), [0, 1]);
    });

    it('does not resume with a cursor that its reader has moved in the request', async () => {
      const { client, run } = await start(via);
      const request = { from: 0 };
      const read = async () => {
        for await (const item of client.page(request, { resume: (same) => same })) request.from = item + 1;
      };
      await assert.rejects(run(read()), { message: /compute the rest from the last item/u });
    });
  });

describe('a large request of a pool', () => {
  const text = 'x'.repeat(1_000_000);

  it('is kept as it was behind many small calls', async () => {
    const { client, run } = await start('a pool');
    const small = Array.from({ length: 100 }, () => client.save(['small']));
    const batch = ['a', text];
    const call = client.save(batch);
    batch.length = 0;
    assert.equal((await run(Promise.all([call, ...small])))[0], 'a');
  });

  it('is kept as it was after 32 MB of other calls and streams have ended', async () => {
    const { client, run } = await start('a pool');
    for (let i = 0; i < 35; i++) await run(Promise.all([client.save(['', text]), collect(client.list([text]))]));
    const batch = ['a', text];
    const items = client.list(batch);
    batch.length = 0;
    assert.equal((await run(collect(items)))[0], 'a');
  });
});

describe('the request of an intercepted call', () => {
  const waiting = (sleep) => (next) => (call) => sleep(5).then(() => next(call));
  const changing = (next) => (call) => {
    call.request[0] = 'changed';
    return next(call);
  };

  it('may be changed in place by an interceptor that has not waited itself', async () => {
    const { client, run } = await start('a client', (sleep) => [waiting(sleep), changing]);
    assert.equal(await run(client.save(['a'])), 'changed');
  });

  it('may be changed in place by a channel of the application', async () => {
    const { channel, run } = await start('a client');
    const own = {
      unary: (method, request, options) => channel.unary(method, request.fill('changed'), options),
      stream: (...call) => channel.stream(...call),
    };
    assert.equal(await run(Rows.client(intercept(own, [(next) => next])).save(['a'])), 'changed');
  });

  it('fails the call if it changes while an interceptor waits', async () => {
    const { client, run, saved } = await start('a client', (sleep) => [waiting(sleep)]);
    const batch = ['a'];
    const call = client.save(batch);
    batch.length = 0;
    await assert.rejects(run(call), { code: 'INVALID_ARGUMENT', message: /interceptor waited: change a copy/u });
    assert.deepEqual(saved, []);
  });

  it('is not sent as changed by an interceptor that responds first and passes the call on later', async () => {
    const cached = (sleep) => (next) => async (call) => {
      waiting(sleep)(next)(call).catch(() => undefined);
      return 'cached';
    };
    const { network, client, saved } = await start('a client', (sleep) => [cached(sleep)]);
    const [kept, reused] = ['kept', 'reused'].map((name) => [name, 'x'.repeat(8_000)]);
    await Promise.all([client.save(kept), client.save(reused)]);
    reused[0] = 'changed';
    await network.advance(1_000);
    assert.deepEqual(saved, ['kept']);
  });
});
