import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { Server } from '../../../../src/node/server.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

describe('a caller whose server is closing', () => {
  it('keeps routing calls when all workers are replaced', async () => {
    const { network, a, who } = await closing();
    await network.worker('b', ['a:1000']);
    await network.advance(1_000);
    await network.run(a.server.close());
    assert.equal(await who(), 'b');
  });

  it('fetches large tags', async () => {
    const { network, gateway } = await closing();
    const tags = { models: 'x'.repeat(4_000) };
    await network.node('b', { seeds: ['a:1000'], tags });
    await network.advance(2_000);
    assert.equal(gateway.cluster.node('b')?.tags.models, tags.models);
  });

  it('stops calling a worker that is expelled', async () => {
    const { network, who } = await closing();
    const b = await network.worker('b', ['a:1000']);
    await network.advance(1_000);
    await network.run(b.cluster.security.expel('a'));
    await network.advance(3_000);
    for (let i = 0; i < 10; i++) assert.equal(await who(), 'b');
  });

  it('leaves its name and its gossip port to the next process', async () => {
    const { network, a, gateway } = await closing();
    const events: string[] = [];
    a.cluster.subscribe(({ kind }) => events.push(kind));
    const next = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host('g') });
    await network.run(next.listen('g:2000'));
    const gossipAddress = gateway.cluster.node('g')?.gossipAddress ?? '';
    await network.run(next.enableCluster({ nodeId: 'g', seeds: ['a:1000'], gossipAddress }));
    await network.advance(10_000);
    assert.deepEqual(events, ['nodeJoined']);
    assert.equal(a.cluster.node('g')?.address, 'g:2000');
  });

  it('ends event iterators when it leaves, so that no handler waits for them', async () => {
    const { network, gateway } = await closing();
    const events = gateway.cluster.events();
    await events.next();
    const startedAt = network.clock.now();
    assert.equal((await network.run(events.next())).done, true);
    assert.ok(network.clock.now() - startedAt < 100);
  });

  it('stops polling when it is closed', async () => {
    const { network, a, closed } = await closing();
    await network.run(closed);
    const { syncs } = a.cluster.stats().counters;
    await network.advance(5_000);
    assert.equal(a.cluster.stats().counters.syncs, syncs);
  });
});

it('a closing node without a worker registry does not poll its peers', async () => {
  const network = new TestCluster();
  const a = await network.node('a');
  const { server } = await network.worker('b', ['a:1000']);
  await network.advance(2_000);
  const { syncs } = a.cluster.stats().counters;
  server.onClose(() => network.after(5_000, undefined));
  await network.run(server.close());
  assert.equal(a.cluster.stats().counters.syncs, syncs);
});

/** Gateway g has said goodbye to worker a, and has requests to finish for 30 s. */
async function closing() {
  const network = new TestCluster();
  const a = await network.worker('a', []);
  const gateway = await network.node('g', { seeds: ['a:1000'] });
  const channel = new ClusterClient(new WorkerRegistry(gateway.cluster)).channel();
  const who = async (): Promise<string> =>
    String(await network.run(channel.unary(rawMethod('W.who', 'unary'), Buffer.alloc(0))));
  gateway.server.onClose(() => network.after(30_000, undefined));
  const closed = gateway.server.close({ graceMs: 60_000 });
  await network.advance(3_000);
  assert.equal(a.cluster.node('g')?.state, 'left');
  return { network, a, gateway, who, closed };
}
