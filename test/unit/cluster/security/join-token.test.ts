import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { ClusterMembership } from '../../../../src/cluster/cluster-membership.ts';
import {
  joinMethod,
  pingMethod,
  proveMethod,
  securityMethod,
  syncMethod,
} from '../../../../src/cluster/links/internal-calls.ts';
import { JOIN_PROOF_KEY } from '../../../../src/cluster/security/join-tokens.ts';
import { NODE_ID_KEY } from '../../../../src/cluster/security/peer-guard.ts';
import type { ClusterOptions, ClusterPeer } from '../../../../src/cluster/settings/options.ts';
import { Server } from '../../../../src/node/server.ts';
import type { CallContext } from '../../../../src/rpc/calls/call-context.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import type { ServerOptions } from '../../../../src/rpc/server/server-options.ts';
import type { Metadata } from '../../../../src/rpc/wire/metadata.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';
import { aliveAt } from '../../../support/test-nodes.ts';

const joinToken = 'open sesame';

describe('a server without the join token', () => {
  it('gets nothing as a seed that it could use at a node', async () => {
    const network = new TestCluster();
    const authorize = ({ nodeId, certificate }: ClusterPeer): boolean =>
      certificate === undefined || certificate.commonName === nodeId;
    await network.node('a', { joinToken, authorize }, { clientAuth: 'none' });
    const calls = await startImpostor(network, 'seed');
    await assert.rejects(
      network.node('b', { joinToken, authorize, seeds: ['seed:1000'], joinTimeoutMs: 2_000 }),
      /seed:1000/,
    );
    assert.doesNotMatch(JSON.stringify(calls), /sesame/);
    const metadata = { ...(calls[0] ?? assert.fail('no call')).metadata, [NODE_ID_KEY]: 'b' };
    await using client = new Client('a:1000', { runtime: network.host('seed') });
    for (const method of [pingMethod, proveMethod])
      await assert.rejects(network.run(client.unary<undefined, unknown>(method, undefined, { metadata })), {
        code: 'PERMISSION_DENIED',
      });
  });

  it('is not taken for the node that proved the token at its address a moment ago', async () => {
    const network = new TestCluster();
    const a = await startNameless(network, 'a', {});
    const b = await startNameless(network, 'b', { seeds: ['a:1000'] });
    const askB = (): Promise<unknown> => network.run(a.cluster.inspector.report('b'));
    await askB();
    const neverLeaves = { localNodeId: () => 'b', leave: async () => undefined, releaseKeys: () => undefined };
    b.server.attachCluster(neverLeaves as ClusterMembership);
    await network.run(b.server.close());
    const calls = await startImpostor(network, 'b');
    await assert.rejects(askB(), /another certificate/);
    await assert.rejects(askB(), /does not have the join token/);
    assert.deepEqual([...new Set(calls.map(({ name }) => name))], [proveMethod.name]);
  });

  const clusters: Readonly<Record<string, NodeOptions>> = {
    'certificates name no node': {},
    '`authorize` accepts every certificate': { authorize: () => true },
    '`authorize` sees no certificates of callers': { authorize: () => true, clientAuth: 'none' },
  };
  for (const [where, options] of Object.entries(clusters))
    it(`gets no join and no key at the address of a node, where ${where}`, async () => {
      const network = new TestCluster();
      const a = await startNameless(network, 'a', options);
      await startNameless(network, 'b', { ...options, seeds: ['a:1000'] });
      await network.run(a.cluster.security.rotateKey());
      assert.deepEqual(aliveAt(a), ['a', 'b']);
      network.crash('b');
      const calls = await startImpostor(network, 'b');
      await network.run(a.cluster.security.rotateKey());
      await assert.rejects(network.run(a.cluster.join(['b:1000'])), /does not have the join token/);
      assert.deepEqual([...new Set(calls.map(({ name }) => name))], [proveMethod.name]);
    });
});

describe('nodes whose certificates name no node', () => {
  it('need the token also if `authorize` accepts them', async () => {
    const network = new TestCluster();
    await startNameless(network, 'a', { authorize: () => true });
    const runtime = network.host('client', { commonName: 'client', subjectNames: [] });
    await using client = new Client('a:1000', { runtime });
    const ping = client.unary(pingMethod, undefined, { metadata: { [NODE_ID_KEY]: 'b' } });
    await assert.rejects(network.run(ping), { code: 'PERMISSION_DENIED', message: /or the join token/ });
  });

  it('prove the token that the caller has, so that it can be replaced node by node', async () => {
    const network = new TestCluster();
    const a = await startNameless(network, 'a', { joinToken: ['old', 'new'] });
    await startNameless(network, 'b', { joinToken: ['new', 'old'], seeds: ['a:1000'] });
    assert.deepEqual(await network.run(a.cluster.security.rotateKey()), { confirmed: 1, unreached: [] });
    await assert.rejects(startNameless(network, 'c', { seeds: ['a:1000'] }), {
      code: 'PERMISSION_DENIED',
      message: /join token/,
    });
  });
});

type NodeOptions = ClusterOptions & Pick<ServerOptions, 'clientAuth'>;

function startNameless(
  network: TestCluster,
  nodeId: string,
  { clientAuth = 'request', ...options }: NodeOptions,
): Promise<TestNode> {
  const runtime = network.host(nodeId, { commonName: nodeId, subjectNames: [] });
  return network.node(nodeId, { joinToken, ...options }, { runtime, clientAuth });
}

/** Answers `prove` with the proof that it got, and returns its calls. */
async function startImpostor(
  network: TestCluster,
  host: string,
): Promise<readonly { name: string; metadata: Metadata }[]> {
  const calls: { name: string; metadata: Metadata }[] = [];
  const server = new Server({
    cert: 'cert',
    key: 'key',
    ca: 'ca',
    runtime: network.host(host, { commonName: 'shop', subjectNames: [] }),
  });
  for (const method of [joinMethod, securityMethod, syncMethod, pingMethod, proveMethod]) {
    const handle = (_: never, { metadata }: CallContext): unknown => {
      calls.push({ name: method.name, metadata });
      if (method !== proveMethod) throw new Error('no answer');
      return metadata[JOIN_PROOF_KEY];
    };
    server.registerMethod({ kind: 'unary', method, handle });
  }
  await network.run(server.listen(`${host}:1000`));
  return calls;
}
