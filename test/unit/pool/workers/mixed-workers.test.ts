import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';

describe('a pool beside idle workers of another kind', () => {
  for (const filter of ['kind=a', undefined])
    it(`has no worker ejected when all of it fails (${filter ? 'chosen by tag' : 'the others lack the method'})`, async () => {
      const { network, client, start } = await started();
      const fail = (): never => assert.fail('the database is down');
      for (let i = 0; i < 4; i++) (await start(`a${i}`, 'a')).server.registerRaw('A.run', fail);
      for (let i = 0; i < 8; i++) {
        const { server } = await start(`b${i}`, 'b');
        if (filter) server.registerRaw('A.run', fail);
      }
      await network.advance(2_000);
      for (let i = 0; i < 60; i++)
        await assert.rejects(network.run(client.callWorker('A.run', EMPTY, filter)), { code: 'INTERNAL' });
      assert.deepEqual(client.stats().ejectedWorkers, []);
    });

  it('asks those again with one of its waiting calls, and not with all', async () => {
    const { network, client, start } = await started();
    const method = { kind: 'unary', method: rawMethod('A.run'), handle: () => network.after(10_000, EMPTY) } as const;
    (await start('a', 'a')).server.register({ name: 'A', methods: [method] }, { capacity: 1 });
    await start('b', 'b');
    await network.advance(2_000);
    const calls: Promise<string>[] = [];
    for (let i = 0; i < 30; i++) {
      calls.push(client.callWorker('A.run', EMPTY, undefined, { timeoutMs: 8_000 }).then(String, ({ code }) => code));
      await network.advance(20);
    }
    await network.advance(6_000);
    const { first, failover } = client.stats().attempts;
    assert.ok(first + failover <= 4, 'the whole queue went to the worker without the method');
    assert.ok(
      !(await network.run(Promise.all(calls))).includes('UNIMPLEMENTED'),
      'the calls timed out, but said something else',
    );
  });

  it('gets each of two definitions of a method to the worker that has it', async () => {
    const { network, client, start } = await started();
    const methods = ['0000000000000001', '0000000000000002'].map((fingerprint) => ({
      ...rawMethod('A.run'),
      fingerprint,
    }));
    for (const [i, method] of methods.entries())
      (await start(`a${i}`, 'a')).server.registerMethod({ kind: 'unary', method, handle: () => EMPTY } as never);
    await network.advance(2_000);
    for (let i = 0; i < 20; i++)
      await network.run(Promise.all(methods.map((method) => client.channel().unary(method, EMPTY))));
  });

  it('fails only its call when the filter has become invalid meanwhile', async () => {
    const { network, client, start } = await started();
    const filter = { kind: 'a' };
    (await start('a', 'a')).server.registerRaw('A.run', () => {
      filter.kind = undefined as never;
      throw new Error('out of order');
    });
    await network.advance(2_000);
    await assert.rejects(network.run(client.callWorker('A.run', EMPTY, filter)), { code: 'INTERNAL' });
  });

  it('ejects a worker that lacked the method at first, and now fails', async () => {
    const { network, client, start } = await started();
    (await start('a', 'a')).server.registerRaw('A.run', () => EMPTY);
    const { server } = await start('b', 'a');
    await network.advance(2_000);
    for (let i = 0; i < 2; i++) await network.run(client.callWorker('A.run', EMPTY));
    server.registerRaw('A.run', () => assert.fail('out of order'));
    await network.advance(6_000);
    for (let i = 0; i < 12; i++) await network.run(client.callWorker('A.run', EMPTY).catch(String));
    assert.deepEqual(client.stats().ejectedWorkers, ['b']);
  });

  it('is waited for while its only worker restarts', async () => {
    const { network, client, start } = await started();
    const startOwn = async (): Promise<TestNode> => {
      const node = await start('a', 'a');
      node.server.registerRaw('A.run', () => Buffer.from('done'));
      return node;
    };
    const { server } = await startOwn();
    await start('b', 'b');
    await network.advance(2_000);
    await network.run(client.callWorker('A.run', EMPTY));
    await network.run(server.close());
    const answer = client.callWorker('A.run', EMPTY).then(String, String);
    await network.advance(1_000);
    await startOwn();
    assert.equal(await network.run(answer), 'done');
    await assert.rejects(network.run(client.callWorker('A.unknown', EMPTY), 11_000), { code: 'UNIMPLEMENTED' });
  });

  it('gets its calls soon when a restarted worker registers the method late, and makes them wait for room', async () => {
    const { network, client, start } = await started();
    const first = await start('a', 'a');
    first.server.registerRaw('A.run', () => EMPTY);
    await network.advance(2_000);
    await network.run(client.callWorker('A.run', EMPTY));
    await network.run(first.server.close());
    const { server } = await start('a', 'a');
    await network.advance(500);
    const calls = [0, 1, 2].map(() => client.callWorker('A.run', EMPTY, undefined, { timeoutMs: 0 }));
    await network.advance(300);
    const method = { kind: 'unary', method: rawMethod('A.run'), handle: () => network.after(12_000, EMPTY) } as const;
    server.register({ name: 'A', methods: [method] }, { capacity: 1 });
    await network.advance(500);
    assert.equal(server.inFlight, 1);
    await network.run(Promise.all(calls));
  });

  it('has its calls wait in the queue when its only worker is gone, and then fail', async () => {
    const { network, client, start } = await started();
    const { server } = await start('a', 'a');
    server.registerRaw('A.run', () => EMPTY);
    await start('b', 'b');
    await network.advance(2_000);
    await network.run(client.callWorker('A.run', EMPTY));
    await network.run(server.close());
    const failed = assert.rejects(
      client.callWorker('A.run', EMPTY, undefined, { timeoutMs: 0 }),
      /No worker has A.run any more/,
    );
    await network.advance(1_000);
    assert.equal(client.stats().waitingCalls, 1);
    await network.run(failed, 11_000);
    assert.ok(client.stats().attempts.failover <= 45, 'workers without the method were asked again and again');
  });
});

async function started() {
  const network = new TestCluster();
  const { cluster } = await network.node('g');
  const start = (nodeId: string, kind: string): Promise<TestNode> =>
    network.node(nodeId, { seeds: ['g:1000'], tags: { role: 'worker', kind } });
  return { network, start, client: new ClusterClient(new WorkerRegistry(cluster, 'roundRobin')) };
}

const EMPTY = Buffer.alloc(0);
