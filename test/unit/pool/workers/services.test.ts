import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { MAX_TAGS } from '../../../../src/gossip/swim/tags.ts';
import { Cache, distinct, Mail, Mesh } from '../../../support/mesh.ts';

describe('the services of a node', () => {
  it('are known to members and outside callers, apart from its tags', async () => {
    const mesh = await Mesh.start('a');
    const { seed, a } = mesh.nodes;
    const pool = mesh.pool();
    a!.server.registerRaw('Admin, or not.flush', () => new Uint8Array());
    await mesh.network.advance(1_000);
    await mesh.network.run(Cache.client(pool.workers.channel()).run(0));
    for (const seen of [seed!.cluster.node('a'), a!.cluster.node('a'), pool.workers.registry.workers()[0]])
      assert.deepEqual([seen?.services, seen?.tags], [['Admin, or not', 'Cache'], { role: 'worker' }]);
    assert.deepEqual(a!.cluster.node('seed')?.services, []);
  });

  it('reach a subscriber that coalesces events', async () => {
    const mesh = await Mesh.start('a');
    const seen: unknown[] = [];
    mesh.nodes.seed!.cluster.subscribe(
      (event) => event.kind === 'nodeTagsUpdated' && seen.push(event.node.services, event.previousTags),
      {
        coalesceMs: 100,
      },
    );
    mesh.nodes.a!.server.register(mesh.implement(Mail, 'a'));
    await mesh.network.advance(1_000);
    assert.deepEqual(seen, [['Cache', 'Mail'], { role: 'worker' }]);
  });

  it('give way to as many tags as a program may have, and the node is then tried for any call', async () => {
    const mesh = await Mesh.start('a');
    mesh.nodes.a!.cluster.updateTags(
      Object.fromEntries(Array.from({ length: MAX_TAGS - 1 }, (_, index) => [`tag${index}`, ''])),
    );
    await mesh.network.advance(2_000);
    const { cluster, workers } = mesh.nodes.seed!;
    assert.equal(Object.keys(cluster.node('a')!.tags).length, MAX_TAGS);
    assert.equal(cluster.node('a')!.services, undefined);
    assert.equal(await mesh.network.run(Cache.client(workers.channel()).run(0)), 'a');
  });

  for (const caller of ['a member', 'createPool'])
    it(`keep ${caller} from trying workers of another service, also when one is lost`, async () => {
      const mesh = await Mesh.start('ab');
      await mesh.worker('mail', { service: Mail });
      const { workers } = caller === 'a member' ? mesh.nodes.seed! : mesh.pool();
      mesh.network.crash('mail');
      assert.equal(
        distinct(await mesh.all(20, () => Cache.client(workers.channel()).run(5, { timeoutMs: 500 }))),
        'a,b',
      );
      assert.deepEqual(workers.stats().attempts, { first: 20, failover: 0, retry: 0, hedge: 0 });
    });

  it('are each served in turn by roundRobin, although calls of two services alternate', async () => {
    const mesh = await Mesh.start('ab');
    for (const nodeId of 'mn') await mesh.worker(nodeId, { service: Mail });
    const channel = (await mesh.node('caller', { workers: { strategy: 'roundRobin' } })).workers.channel();
    assert.equal(distinct(await mesh.all(4, (index) => (index % 2 ? Mail : Cache).client(channel).run(0))), 'a,b,m,n');
  });

  for (const caller of ['a member', 'createPool'])
    it(`the error of ${caller} names the service if no worker runs and the call has no filter`, async () => {
      const mesh = await Mesh.start('');
      const { workers } = caller === 'a member' ? mesh.nodes.seed! : mesh.pool();
      const unfiltered = await mesh.failure(Mail.client(workers.channel()).run(0));
      assert.match(unfiltered.message, /No worker for the service Mail: 0 workers are known/);
      const filtered = await mesh.failure(Mail.client(workers.channel('zone=eu')).run(0));
      assert.match(filtered.message, /No worker for zone=eu: 0 workers are known/);
    });

  it('let a call wait for a service that is registered later, and fail one that no worker gets', async () => {
    const mesh = await Mesh.start('a');
    const mail = Mail.client(mesh.nodes.seed!.workers.channel());
    const { code, message, ms } = await mesh.failure(mail.run(0));
    assert.deepEqual([code, ms], ['UNIMPLEMENTED', 10_000]);
    assert.match(message, /No worker has Mail\.run/);
    const waiting = mail.run(0);
    await mesh.network.advance(2_000);
    mesh.nodes.a!.server.register(mesh.implement(Mail, 'a'));
    assert.equal(await mesh.network.run(waiting), 'a');
  });

  it('need not have reached a caller if they are the first ones of their node', async () => {
    const mesh = await Mesh.start();
    const { server } = await mesh.node('a', { tags: { role: 'worker' } });
    const { workers } = await mesh.node('caller', { workers: { waitForWorkerMs: 0 } });
    assert.equal(await workers.ownerOf('Cache', 'key'), undefined);
    assert.deepEqual(await workers.broadcast(Cache).run(0), []);
    server.register(mesh.implement(Cache, 'a'));
    assert.equal(await mesh.network.run(Cache.client(workers.channel()).run(0)), 'a');
  });

  it('do not hide a new method from callers', async () => {
    const mesh = await Mesh.start('ab');
    mesh.nodes.b!.server.registerRaw('Cache.size', () => Buffer.from('b'));
    const call = () => mesh.nodes.seed!.workers.callWorker('Cache.size', new Uint8Array()).then(String);
    assert.equal(distinct(await mesh.all(6, call)), 'b');
  });
});

describe('a node that has the service that it calls', () => {
  async function twoReplicas(includeLocal?: boolean) {
    const mesh = await Mesh.start('b');
    const warnings: string[] = [];
    const ignore = () => undefined;
    const logger = {
      debug: ignore,
      info: ignore,
      error: ignore,
      warn: (text: string, fields?: object) => warnings.push(text + JSON.stringify(fields)),
    };
    const a = await mesh.worker('a', {
      server: { logger },
      ...(includeLocal !== undefined && { workers: { includeLocal } }),
    });
    return { mesh, warnings, a, cache: Cache.client(a.workers.channel()) };
  }

  it('calls only the others, and warns once for the service', async () => {
    const { mesh, warnings, cache } = await twoReplicas();
    assert.equal(distinct(await mesh.all(4, () => cache.run(5))), 'b');
    assert.equal(warnings.length, 1);
    assert.match(warnings[0]!, /includeLocal.*"service":"Cache"/);
  });

  for (const includeLocal of [true, false])
    it(`does not warn with includeLocal: ${includeLocal}`, async () => {
      const { mesh, warnings, cache } = await twoReplicas(includeLocal);
      assert.equal(distinct(await mesh.all(4, () => cache.run(5))), includeLocal ? 'a,b' : 'b');
      assert.deepEqual(warnings, []);
    });

  it('still serves its own calls with includeLocal while its onClose tasks run', async () => {
    const mesh = await Mesh.start('a', { workers: { includeLocal: true } });
    const a = mesh.nodes.a!;
    await mesh.network.run(Cache.client(a.workers.channel()).run(0));
    a.server.onClose(async () => {
      for (let call = 0; call < 3; call++) await Cache.client(a.workers.channel()).run(100);
    });
    await mesh.network.run(a.close());
    assert.deepEqual(mesh.runs, ['a', 'a', 'a', 'a']);
  });

  it('does not warn of calls with an address, or of a service that it lacks', async () => {
    const { mesh, warnings, a, cache } = await twoReplicas();
    await mesh.worker('m', { service: Mail });
    await mesh.network.run(cache.run(0, { affinity: { ownerOf: 'key' } }));
    await mesh.network.run(Mail.client(a.workers.channel()).run(0));
    assert.deepEqual(warnings, []);
  });

  const ENDS: Record<string, (mesh: Mesh) => unknown> = {
    'has left': (mesh) => mesh.network.run(mesh.nodes.b!.close()).then(() => mesh.network.advance(1_000)),
    'was killed': (mesh) => mesh.network.kill('b'),
    'has left a worker of another service': async (mesh) => {
      await mesh.network.run(mesh.nodes.b!.close());
      await mesh.worker('m', { service: Mail });
    },
  };
  for (const [end, happen] of Object.entries(ENDS))
    it(`names includeLocal in its error when the other replica ${end}`, async () => {
      const { mesh, cache } = await twoReplicas();
      await happen(mesh);
      assert.match((await mesh.failure(cache.run(0))).message, /includeLocal/);
    });
});
