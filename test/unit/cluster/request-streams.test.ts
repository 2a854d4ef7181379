import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ClusterClient } from '../../../src/cluster/client/cluster-client.ts';
import { Client } from '../../../src/rpc/client.ts';
import { rawMethod } from '../../../src/wire/method.ts';
import { WorkerRegistry } from '../../../src/workers/worker-registry.ts';
import { TestCluster } from '../../support/test-cluster.ts';

describe('a stream of requests that a worker refuses', () => {
  it('fails, because the next worker would get only the rest', async () => {
    const { network, channel, stored } = await withFullWorker();
    await assert.rejects(network.run(channel.unary(UPLOAD, PARTS.values())), { code: 'RESOURCE_EXHAUSTED', notTaken: true });
    assert.deepEqual(stored, []);
  });

  it('fails also when the responses are a stream', async () => {
    const { network, channel, stored } = await withFullWorker();
    await assert.rejects(network.run(channel.stream(CHAT, PARTS.values()).next()), { code: 'RESOURCE_EXHAUSTED', notTaken: true });
    assert.deepEqual(stored, []);
  });

  it('goes to the next worker if it is an array', async () => {
    const { network, channel, stored } = await withFullWorker();
    await network.run(channel.unary(UPLOAD, PARTS));
    assert.deepEqual(stored, ['123']);
  });
});

describe('a stream of requests whose worker lacks the method', () => {
  it('goes to the next worker unread', async () => {
    const { network, channel, stored } = await started();
    await network.run(channel.unary(UPLOAD, PARTS.values()));
    await network.run(channel.stream(CHAT, PARTS.values()).next());
    assert.deepEqual(stored, ['123', '123']);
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
  const { network, first } = all;
  const methods = [UPLOAD, CHAT].map((method) => ({ kind: method.kind, method, handle: () => new Promise(() => undefined) }) as never);
  first.server.register({ name: 'W', methods }, { capacity: 1 });
  void new Client('a:1000', { runtime: network.host('other') }).unary(UPLOAD, PARTS);
  await network.advance(50);
  return all;
}

/** Calls go to worker a first, which has no methods. */
async function started() {
  const network = new TestCluster();
  const { cluster } = await network.node('g');
  const options = { seeds: ['g:1000'], tags: { role: 'worker' } };
  const first = await network.node('a', options);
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
