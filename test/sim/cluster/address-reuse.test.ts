import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { securityMethod } from '../../../src/cluster/links/internal-calls.ts';
import { NOTHING_TO_SHARE } from '../../../src/cluster/security/keys-and-expulsions.ts';
import { createKeyring } from '../../../src/cluster/settings/keyring.ts';
import type { ClusterOptions } from '../../../src/cluster/settings/options.ts';
import { ClusterClient, WorkerRegistry } from '../../../src/cluster.ts';
import { Client, Server } from '../../../src/index.ts';
import { CLUSTER_NAME } from '../../../src/rpc/client/client-options.ts';
import { TestCluster, type TestNode } from '../../support/test-cluster.ts';
import { aliveAt, at, callerNamed, startNodes, strangerAs } from '../../support/test-nodes.ts';

/** Two clusters with the same authority and the same, default name. */
describe('a node that gets the address of a dead node of another cluster', () => {
  for (const [what, newName] of [
    ['under a name of its own', 'search-4'],
    ['and its name too', 'billing-3'],
  ] as const) {
    it(`${what} does not make one cluster of the two`, async () => {
      const network = new TestCluster();
      const billing = await startThree(network, 'billing');
      const search = await startThree(network, 'search');
      network.crash('billing-3');
      await network.advance(1_000);
      await network.node('billing-3', { nodeId: newName, seeds: ['search-1:1000'] });
      await network.advance(60_000);
      for (const node of billing.slice(0, 2)) assert.deepEqual(aliveAt(node), ['billing-1', 'billing-2']);
      for (const node of search)
        assert.deepEqual(aliveAt(node), [newName, ...search.map(({ nodeId }) => nodeId)].sort());
    });
  }
});

describe('a worker of a cluster with another name, at the address of a dead worker', () => {
  for (const joinsLate of [false, true])
    it(`gets none of its calls${joinsLate ? ', neither before nor after it has joined' : ''}`, async () => {
      const network = new TestCluster();
      const caller = await network.node('caller', { clusterName: 'prod' });
      const worker = await network.node('w', { clusterName: 'prod', seeds: ['caller:1000'], tags: { role: 'worker' } });
      worker.server.registerRaw('W.who', () => Buffer.from('prod'));
      await network.advance(1_000);
      const workers = new ClusterClient(new WorkerRegistry(caller.cluster));
      const ask = (): Promise<string> =>
        network.run(
          workers.callWorker('W.who', Buffer.alloc(0), undefined, { timeoutMs: 300 }).then(String, () => 'failed'),
        );
      assert.equal(await ask(), 'prod');
      await network.run(worker.cluster.close());
      await network.run(worker.server.close({ graceMs: 0 }));
      const other = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host('w') });
      other.registerRaw('W.who', () => Buffer.from('staging'));
      await network.run(other.listen('w:1000'));
      if (joinsLate) assert.equal(await ask(), 'failed');
      await network.run(other.enableCluster({ nodeId: 'w', clusterName: 'staging' }));
      await network.advance(100);
      assert.deepEqual([await ask(), await ask()], ['failed', 'failed']);
      assert.equal(workers.registry.workers().length, 1, 'it was found failed too early for this test');
    });

  it('closes an earlier connection that names only the other cluster when it joins', async () => {
    const network = new TestCluster();
    const other = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host('w') });
    other.registerRaw('W.who', () => Buffer.from('staging'));
    await network.run(other.listen('w:1000'));
    const options = { runtime: network.host('caller'), whenDisconnected: 'fail', [CLUSTER_NAME]: 'prod' } as const;
    const client = await network.run(Client.connect('w:1000', options));
    await network.run(other.enableCluster({ nodeId: 'w', clusterName: 'staging' }));
    await network.advance(100);
    await assert.rejects(network.run(client.callRaw('W.who', Buffer.alloc(0))), { message: /another cluster/ });
  });
});

describe('a node that gets the address and the name of a node of another cluster', () => {
  const [one, two] = [1, 2].map((byte) => ({ gossipKey: new Uint8Array(32).fill(byte) })) as [
    ClusterOptions,
    ClusterOptions,
  ];
  const starts: Record<string, ClusterOptions> = {
    'while it waits for its seed': { seeds: ['search-1:1000'], waitForJoin: false },
    'when it begins a cluster': {},
  };
  for (const [end, keys, billingKeys, searchKeys] of [
    ['left', 'keys that the clusters made', {}, {}],
    ['crashed', 'keys that the clusters made', {}, {}],
    ['left', 'the same configured key', one, one],
    ['crashed', 'different configured keys', one, two],
  ] as const)
    for (const [when, start] of Object.entries(starts))
      it(`is not taken for the one that ${end} ${when}, with ${keys}`, async () => {
        const network = new TestCluster();
        const billing = await startThree(network, 'billing', { ...billingKeys, tuning: { syncIntervalMs: 500 } });
        if (end === 'left') await network.run(at(billing, 2).server.close());
        else network.crash('billing-3');
        await network.advance(1_000);
        const heir = await network.node('billing-3', { ...searchKeys, ...start });
        await network.advance(20_000);
        assert.deepEqual([aliveAt(at(billing, 0)), heir.cluster.nodes().length], [['billing-1', 'billing-2'], 1]);
      });

  it('takes no key from a caller whose name is in its own cluster too', async () => {
    const network = new TestCluster();
    const node = at(await startThree(network, 'search'), 0);
    const security = { ...NOTHING_TO_SHARE, keys: { ...createKeyring(''), generation: 5 } };
    const client = strangerAs(network, 'search-2', 'search-1:1000');
    const call = client.unary(securityMethod, { message: 'default', security }, callerNamed('search-2'));
    await assert.rejects(network.run(call), { code: 'FAILED_PRECONDITION', message: /another cluster/ });
    assert.equal(node.cluster.security.status().generation, 0);
  });
});

describe('a seed that is restarted without seeds of its own', () => {
  it('is joined again before it counts as failed', async () => {
    const { network, nodes } = await startNodes(2);
    await network.advance(5_000);
    network.crash('n0');
    await network.advance(300);
    const seed = await network.node('n0');
    await network.advance(4_500);
    assert.deepEqual(aliveAt(seed), ['n0', 'n1']);
    assert.equal(at(nodes, 1).cluster.node('n0')?.epoch, seed.cluster.node('n0')?.epoch);
  });
});

describe('another process at the address of a worker that is called all the time', () => {
  async function start(seeds: readonly string[]) {
    const network = new TestCluster();
    const startWorker = async (options: ClusterOptions): Promise<TestNode> => {
      const node = await network.node('worker', { tags: { role: 'worker' }, ...options });
      node.server.registerRaw('Work.do', (request) => request);
      return node;
    };
    const first = seeds.length > 0 ? await network.node('caller') : undefined;
    let worker = await startWorker({ seeds });
    const caller = first ?? (await network.node('caller', { seeds: ['worker:1000'] }));
    const client = new ClusterClient(new WorkerRegistry(caller.cluster));
    const call = (): void => {
      client.callWorker('Work.do', Buffer.alloc(0)).catch(() => undefined);
      network.clock.schedule(200, call);
    };
    call();
    /** Its connections are reset, as after `kill -9`, so calls reach the new process at once. */
    const replaceWorker = async (options: ClusterOptions): Promise<TestNode> => {
      await network.advance(10_000);
      await network.run(worker.cluster.close());
      await network.run(worker.server.close({ graceMs: 0 }));
      network.crash('worker');
      await network.advance(300);
      worker = await startWorker(options);
      return worker;
    };
    return { network, caller, replaceWorker };
  }

  it('is joined each time if it is the restarted seed', async () => {
    const { network, replaceWorker } = await start([]);
    for (let restart = 0; restart < 3; restart++) {
      const seed = await replaceWorker({});
      await network.advance(5_000);
      assert.deepEqual(aliveAt(seed), ['caller', 'worker']);
    }
  });

  it('does not keep the worker alive by answering calls if it belongs to another cluster', async () => {
    const { network, caller, replaceWorker } = await start(['caller:1000']);
    await replaceWorker({ clusterName: 'other' });
    await network.advance(15_000);
    assert.equal(caller.cluster.node('worker')?.state, 'failed');
  });
});

async function startThree(network: TestCluster, name: string, options: ClusterOptions = {}): Promise<TestNode[]> {
  const nodes: TestNode[] = [];
  for (const i of [1, 2, 3])
    nodes.push(await network.node(`${name}-${i}`, { ...options, seeds: i === 1 ? [] : [`${name}-1:1000`] }));
  await network.advance(3_000);
  return nodes;
}
