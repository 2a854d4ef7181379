import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { joinMethod, securityMethod, syncMethod } from '../../../../src/cluster/links/internal-calls.ts';
import type { KeysAndExpulsions } from '../../../../src/cluster/security/keys-and-expulsions.ts';
import type { ClusterPeer } from '../../../../src/cluster/settings/options.ts';
import { Server } from '../../../../src/node/server.ts';
import { ConnectionPool } from '../../../../src/rpc/client/connection-pool.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

const authorize = ({ nodeId, certificate }: ClusterPeer): boolean => certificate?.commonName === nodeId;

describe('a server at the address of a seed that `authorize` does not accept', () => {
  for (const isRenewed of [false, true])
    it(`gets no keys when it takes the place of the seed right after a join${isRenewed ? ' and a renewal' : ''}`, async (test) => {
      const network = new TestCluster();
      await network.node('seed', { authorize });
      const node = await network.node('n1', { authorize, seeds: ['seed:1000'] });
      await network.advance(6_000);
      // The test network cannot change certificates.
      const renewed = { ...node.server.settings };
      if (isRenewed) test.mock.getter(node.server, 'settings', () => renewed);
      network.crash('seed');
      const received = await startImpostor(network);
      await network.run(node.cluster.security.rotateKey());
      assert.deepEqual(
        received.filter(({ keys }) => keys !== undefined),
        [],
      );
    });

  it('gets no configured key with a join, and other hashes from each node', async () => {
    const network = new TestCluster();
    const received = await startImpostor(network);
    const gossipKey = [Buffer.alloc(32, 7), Buffer.alloc(32, 8)];
    for (const nodeId of ['n1', 'n2'])
      await assert.rejects(
        network.node(nodeId, { authorize, gossipKey, seeds: ['seed:1000'], joinTimeoutMs: 2_000 }),
        /seed:1000/,
      );
    const sent = received.flatMap(({ keys }) => [keys?.key.secret ?? [], keys?.previous?.secret ?? []]);
    assert.equal(new Set([...gossipKey, ...sent].map((secret) => Buffer.from(secret).toString('hex'))).size, 6);
  });

  it('cannot pass its response off as that of the real seed, which is reached while the call is under way', async () => {
    const network = new TestCluster();
    const runtime = network.host('n1');
    const client = { ca: 'ca', whenDisconnected: 'fail' } as const;
    const pool = new ConnectionPool({
      transport: runtime.transport,
      runtime,
      client: () => client,
      expectPeer: () => {},
      idleMs: 10_000,
    });
    const seed = { address: 'seed:1000' };
    const start = async (commonName: string): Promise<void> => {
      const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('seed', { commonName }) });
      await network.run(server.listen(seed.address));
    };
    await start('shop');
    const first = await pool.hold(seed, async (pooled) => pooled);
    await network.run(first.client.connect());
    network.crash('seed');
    await start('seed');
    await network.advance(1_000);
    await assert.rejects(network.run(first.client.callRaw('A.b', Buffer.alloc(0))));
    await assert.rejects(network.run(first.client.connect()));
    assert.equal(first.peer?.certificate?.commonName, 'shop');
    await network.run(pool.client(seed).connect());
    assert.equal(pool.peer(seed)?.certificate?.commonName, 'seed');
  });
});

/** Returns what it is sent. */
async function startImpostor(network: TestCluster): Promise<readonly KeysAndExpulsions[]> {
  const received: KeysAndExpulsions[] = [];
  const server = new Server({
    cert: 'cert',
    key: 'key',
    ca: 'ca',
    runtime: network.host('seed', { commonName: 'shop' }),
  });
  const handle = ({ security }: { readonly security: KeysAndExpulsions }): never => {
    received.push(security);
    throw new Error('no answer');
  };
  for (const method of [joinMethod, securityMethod, syncMethod])
    server.registerMethod({ kind: 'unary', method, handle });
  await network.run(server.listen('seed:1000'));
  return received;
}
