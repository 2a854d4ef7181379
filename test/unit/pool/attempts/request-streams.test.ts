import assert from 'node:assert/strict';
import { createInterface } from 'node:readline';
import { PassThrough, Readable } from 'node:stream';
import { describe, it } from 'node:test';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import type { Interceptor, ServerOptions } from '../../../../src/index.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';

describe('a stream of requests that a worker refuses', () => {
  it('goes to the next worker in full', async () => {
    const { network, channel, stored } = await withFullWorker();
    await network.run(
      Promise.all([channel.unary(UPLOAD, PARTS.values()), channel.stream(CHAT, PARTS.values()).next()]),
    );
    assert.deepEqual(stored, ['123', '123']);
  });

  for (const kind of ['clientStreaming', 'bidirectional'])
    it(`fails if an interceptor has read two items, because the next worker would get only the rest: ${kind}`, async () => {
      const { network, client, stored } = await withFullWorker();
      const peek: Interceptor = (next) => async (call) => {
        const items = (call.request as AsyncIterable<unknown>)[Symbol.asyncIterator]();
        await Promise.all([items.next(), items.next()]);
        return next(call);
      };
      const channel = new ClusterClient(client.registry, { connection: { interceptors: [peek] } }).channel();
      const call =
        kind === CHAT.kind ? channel.stream(CHAT, PARTS.values()).next() : channel.unary(UPLOAD, PARTS.values());
      await assert.rejects(network.run<unknown>(call), { code: 'INVALID_ARGUMENT', message: /already used/u });
      assert.deepEqual(stored, []);
    });

  it('stays intact if its source reuses a buffer, and is slower than the refusal', async () => {
    const { network, channel, stored } = await withFullWorker();
    async function* parts() {
      const buffer = Buffer.alloc(1);
      await network.after(100, undefined);
      for (const text of '123') yield buffer.fill(text);
    }
    await network.run(channel.unary(UPLOAD, parts()));
    assert.deepEqual(stored, ['123']);
  });

  it('loses nothing to an interceptor that reads on after the refusal', async () => {
    const { network, client, stored } = await withFullWorker();
    const late: Promise<void>[] = [];
    const readOn: Interceptor = (next) => async (call) => {
      const items = (call.request as AsyncIterable<unknown>)[Symbol.asyncIterator]();
      if (late.length === 0)
        late.push(network.after(50, undefined).then(async () => assert.ok((await items.next()).done)));
      else await late[0];
      return next({ ...call, request: { [Symbol.asyncIterator]: () => ({ next: () => items.next() }) } });
    };
    const channel = new ClusterClient(client.registry, { connection: { interceptors: [readOn] } }).channel();
    await network.run(channel.unary(UPLOAD, PARTS.values()));
    assert.deepEqual(stored, ['123']);
  });

  it('is closed when no worker has room in time', async () => {
    const { network, client } = await withFullWorker();
    const file = Readable.from(PARTS);
    const upload = client.channel({ name: 'a' }).unary(UPLOAD, file, { timeoutMs: 500 });
    await assert.rejects(network.run(upload), { notTaken: true });
    await network.advance(10);
    assert.ok(file.destroyed);
  });

  it('goes to the next worker if it is an array', async () => {
    const { network, channel, stored } = await withFullWorker();
    await network.run(channel.unary(UPLOAD, PARTS));
    assert.deepEqual(stored, ['123']);
  });
});

describe('a stream of requests that a worker accepts', () => {
  it('is read before the worker has answered, because some sources do not wait', async () => {
    const { network, channel, stored } = await started();
    await network.run(channel.unary(UPLOAD, PARTS));
    network.setConditions({ latencyMs: 50 });
    const input = new PassThrough();
    const lines = createInterface({ input });
    async function* parts() {
      for await (const line of lines) yield Buffer.from(line);
    }
    void network.after(10, undefined).then(() => input.end('4\n5\n'));
    await network.run(channel.unary(UPLOAD, parts(), { timeoutMs: 1_000 }));
    assert.equal(stored[1], '45');
  });

  it('is closed when the worker answers without reading it', async () => {
    const { network, channel, first } = await started();
    first.server.registerMethod({ kind: 'clientStreaming', method: UPLOAD, handle: () => Buffer.from('a') });
    const file = new PassThrough();
    file.write('1');
    await network.run(channel.unary(UPLOAD, file));
    await network.advance(10);
    assert.ok(file.destroyed);
  });
});

describe('a stream of requests from a caller without a certificate', () => {
  it('can be read in full by an interceptor', async () => {
    const readAll: Interceptor = (next) => async (call) => {
      if (call.method.name !== UPLOAD.name) return next(call);
      return Buffer.concat(await Readable.from(call.request as AsyncIterable<Buffer>).toArray());
    };
    const { network, channel, first } = await started({ clientAuth: 'none', interceptors: [readAll] });
    first.server.registerMethod({ kind: 'clientStreaming', method: UPLOAD, handle: () => Buffer.from('a') });
    assert.equal(String(await network.run(channel.unary(UPLOAD, PARTS.values(), { timeoutMs: 1_000 }))), '123');
  });
});

describe('a stream of requests whose worker lacks the method', () => {
  it('goes to the next worker in full', async () => {
    const { network, channel, stored } = await started();
    await network.run(channel.unary(UPLOAD, PARTS.values()));
    await network.run(channel.stream(CHAT, PARTS.values()).next());
    assert.deepEqual(stored, ['123', '123']);
  });

  it('fails over even behind an interceptor that reads ahead', async () => {
    const { network, client, stored } = await started();
    const ahead: Interceptor = (next) => async (call) =>
      next({ ...call, request: await Readable.from(call.request as AsyncIterable<unknown>).toArray() });
    const channel = new ClusterClient(client.registry, { connection: { interceptors: [ahead] } }).channel();
    await network.run(channel.unary(UPLOAD, PARTS.values()));
    assert.deepEqual(stored, ['123']);
  });

  it('goes to that worker once it has registered the method', async () => {
    const { network, channel, first } = await started();
    await network.run(channel.unary(UPLOAD, PARTS.values()));
    first.server.registerMethod({ kind: 'clientStreaming', method: UPLOAD, handle: () => Buffer.from('a') });
    await network.advance(6_000);
    assert.equal(String(await network.run(channel.unary(UPLOAD, PARTS.values()))), 'a');
  });
});

describe('a stream of requests whose worker does not answer', () => {
  it('goes to the next one when it leaves while the connection opens', async () => {
    const { network, channel, first, stored } = await started();
    network.setConditions({ latencyMs: 5 });
    void first.server.close();
    await network.advance(1);
    await network.run(channel.unary(UPLOAD, PARTS.values()));
    assert.deepEqual(stored, ['123']);
  });

  it('leaves no worker to reconnect to when its client is closed', async () => {
    const { network, client, channel } = await started();
    const upload = assert.rejects(channel.unary(UPLOAD, PARTS), { code: 'CANCELLED' });
    await client.close();
    await network.run(upload);
    assert.deepEqual(client.stats().unreachableWorkers, []);
  });

  it('is closed when the call ends before it was accepted', async () => {
    const { network, channel, first } = await started();
    first.server.registerMethod({ kind: 'clientStreaming', method: UPLOAD, handle: () => Buffer.from('a') });
    await network.run(channel.unary(UPLOAD, PARTS));
    network.partition(['a'], ['g']);
    const file = Readable.from(PARTS);
    await assert.rejects(network.run(channel.unary(UPLOAD, file, { timeoutMs: 100 })), { code: 'DEADLINE_EXCEEDED' });
    await network.advance(10);
    assert.ok(file.destroyed);
  });

  it('fails at its deadline, although connecting takes longer', async () => {
    const { network, channel } = await started();
    network.partition(['a'], ['g']);
    const startedAt = network.clock.now();
    await assert.rejects(network.run(channel.unary(UPLOAD, PARTS, { timeoutMs: 100 })));
    assert.ok(network.clock.now() - startedAt < 200, 'it waited for the connection');
  });
});

/** Another client has taken the only place of worker a. */
async function withFullWorker() {
  const all = await started();
  fill(all.network, all.first);
  await all.network.advance(50);
  return all;
}

function fill(network: TestCluster, first: TestNode): void {
  const methods = [UPLOAD, CHAT].map(
    (method) => ({ kind: method.kind, method, handle: () => new Promise(() => undefined) }) as never,
  );
  first.server.register({ name: 'W', methods }, { capacity: 1 });
  void new Client('a:1000', { runtime: network.host('other') }).unary(UPLOAD, PARTS);
}

/** Calls go to worker a first, which has no methods. */
async function started(firstServer: Partial<ServerOptions> = {}) {
  const network = new TestCluster();
  const { cluster } = await network.node('g', { joinToken: 'secret' });
  const options = { seeds: ['g:1000'], joinToken: 'secret', tags: { role: 'worker' } };
  const first = await network.node('a', { ...options, tags: { role: 'worker', name: 'a' } }, firstServer);
  const { server } = await network.node('b', options);
  const stored: string[] = [];
  const store = async (parts: AsyncIterable<Uint8Array>): Promise<Uint8Array> => {
    let text = '';
    for await (const part of parts) text += String(part);
    stored.push(text);
    return Buffer.from(text);
  };
  server.registerMethod({ kind: 'clientStreaming', method: UPLOAD, handle: store });
  server.registerMethod({
    kind: 'bidirectional',
    method: CHAT,
    async *handle(parts: AsyncIterable<Uint8Array>) {
      yield await store(parts);
    },
  });
  await network.advance(2_000);
  const registry = new WorkerRegistry(cluster, { name: 'first', pick: (workers) => workers[0] as never });
  const client = new ClusterClient(registry);
  return { network, first, client, channel: client.channel(), stored };
}

const UPLOAD = rawMethod('W.upload', 'clientStreaming');
const CHAT = rawMethod('W.chat', 'bidirectional');
const PARTS = ['1', '2', '3'].map((text) => Buffer.from(text));
