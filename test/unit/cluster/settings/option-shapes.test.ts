import assert from 'node:assert/strict';
import { before, describe, test } from 'node:test';
import { type ClusterOptions, resolveClusterOptions } from '../../../../src/cluster/settings/options.ts';
import { Server } from '../../../../src/node/server.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import type { LoadBalancer } from '../../../../src/pool/routing/node-source.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

const SECRET = 'correct horse battery staple 123';

/** What is given, and what the message has in it. */
const WRONG: readonly (readonly [unknown, string])[] = [
  [{ phiThreshold: 8 }, 'Unknown option `phiThreshold`. Known options: nodeId, clusterName, seeds,'],
  [{ toString: 8 }, 'Unknown option `toString`'],
  [null, 'Expected the options to be an object, got null'],
  ['worker-1', 'Expected the options to be an object'],
  [{ nodeId: null }, 'Expected nodeId to be omitted or to have a value, got null'],
  [{ seeds: 'a:1000' }, 'Expected seeds to be a list of host:port or srv:name, got "a:1000"'],
  [{ authorize: true }, 'Expected authorize to be a function that returns true or false, got true'],
  [{ gossipAddress: 7000 }, 'Expected gossipAddress to be host:port, for example 127.0.0.1:61000, got 7000'],
  [{ gossipKey: SECRET }, 'Expected gossipKey to be 32 random bytes as a Uint8Array'],
  [{ gossipKey: [SECRET] }, 'Expected gossipKey to be 32 random bytes as a Uint8Array'],
  [{ gossipKey: [] }, 'Expected gossipKey to be one key or a list of two, got "0 keys"'],
  [
    { joinToken: ['new', 5] },
    'Expected joinToken to be a string that is not empty, or a list of such. The value is not shown',
  ],
  [{ joinToken: ['new', ''] }, 'Expected joinToken to be a string that is not empty'],
  [{ tls: { keyPath: 'key.pem' } }, 'Unknown option `tls.keyPath`. Known options: ca, cert, key, serverName'],
  [{ tls: { key: [SECRET] } }, 'Expected tls.key to be PEM text or its bytes. The value is not shown'],
  [{ tls: { serverName: 5 } }, 'Expected tls.serverName to be a non-empty string, got 5'],
  [{ profile: 'toString' }, 'Expected profile to be "lan", "wan" or "local", got "toString"'],
  [{ tuning: 'wan' }, 'Expected tuning to be an object, got "wan"'],
  [{ tuning: { probeIntervl: 3 } }, 'Unknown option `tuning.probeIntervl`. Known options: probeIntervalMs,'],
  [{ tuning: { profile: 'wan' } }, 'Unknown option `tuning.profile`'],
  [{ tuning: { maxMembers: null } }, 'Expected tuning.maxMembers to be omitted or to have a value, got null'],
  [{ tuning: { phi: 8 } }, 'Expected tuning.phi to be an object, got 8'],
  [{ tuning: { phi: { treshold: 8 } } }, 'Unknown option `tuning.phi.treshold`. Known options: threshold,'],
];

describe('options that no compiler checked', () => {
  let server: Server;

  before(async () => {
    const network = new TestCluster();
    const runtime = network.host('a');
    server = new Server({ cert: 'c', key: 'k', ca: 'ca', runtime });
    await network.run(server.listen('a:1000'));
  });

  for (const [options, message] of WRONG) {
    test(`are refused: ${message}`, () => {
      assert.throws(
        () => resolveClusterOptions(server, options as ClusterOptions),
        (error: Error & { code?: string }) => {
          assert.equal(error.code, 'INVALID_ARGUMENT');
          assert.ok(error.message.includes(message), error.message);
          assert.ok(!error.message.includes(SECRET), 'the message shows a secret');
          return true;
        },
      );
    });
  }

  test('are accepted where undefined stands for what is left out', () => {
    const names = ['nodeId', 'seeds', 'tags', 'gossipKey', 'joinToken', 'authorize', 'tls', 'profile', 'tuning'];
    const options = Object.fromEntries(names.map((name) => [name, undefined]));
    assert.equal(resolveClusterOptions(server, options).nodeId, 'a:1000');
  });
});

test('a listener that is no function, and unknown options of subscribe, events and ready, are refused at once', async () => {
  const network = new TestCluster();
  const { cluster } = await network.node('a');
  const wrong: (() => unknown)[] = [
    () => cluster.subscribe(undefined as unknown as () => void),
    () => cluster.subscribe(() => {}, { coalesce: 5 } as object),
    () => cluster.events({ size: 5 } as object),
    () => cluster.events(null as unknown as object),
  ];
  for (const call of wrong) assert.throws(call, { code: 'INVALID_ARGUMENT' });
  const unknownName = /Unknown option `nodes`. Known options: minNodes, timeoutMs/;
  await assert.rejects(cluster.ready({ minNodes: 1, nodes: 3 } as { minNodes: number }), {
    code: 'INVALID_ARGUMENT',
    message: unknownName,
  });
  await assert.rejects(
    cluster.ready(3 as unknown as { minNodes: number }),
    /Expected the options to be an object, got 3/,
  );
});

test('tags that are no object, and balancers and listeners of loads that are none, are refused at once', async () => {
  const { cluster } = await new TestCluster().node('a', { tags: { role: 'worker' } });
  const wrong: (() => unknown)[] = [
    () => cluster.updateTags('abc' as unknown as Record<string, string>),
    () => cluster.updateTags(undefined as unknown as Record<string, string>),
    () => cluster.nodesWithAllTags(null as unknown as Record<string, string>),
    () => cluster.onLoad(undefined as unknown as () => void),
    () => cluster.followLoads({} as LoadBalancer),
    () => cluster.followLoads(undefined as unknown as LoadBalancer),
    () => new ClusterClient(new WorkerRegistry(cluster), { maxAttempt: 3 } as object),
  ];
  for (const call of wrong) assert.throws(call, { code: 'INVALID_ARGUMENT' });
  assert.deepEqual(cluster.node('a')?.tags, { role: 'worker' });
});

test('a process that wants a name again and again is logged as an error once in ten minutes', async () => {
  const network = new TestCluster();
  await network.node('a');
  const rival = await network.node('b', { nodeId: 'a', seeds: ['a:1000'], waitForJoin: false });
  const told = (): number =>
    network.logs.filter((line) => line.includes('refused a node with the name of a live one')).length;
  await network.advance(60_000);
  assert.equal(told(), 1);
  await network.advance(600_000);
  assert.equal(told(), 2);
  await network.run(rival.server.close({ graceMs: 0 }));
});
