import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { securityMethod } from '../../../src/cluster/internal-calls.ts';
import { coverOf } from '../../../src/cluster/security/expulsions.ts';
import { createKeyring } from '../../../src/cluster/security/keyring.ts';
import { NOTHING_TO_SHARE } from '../../../src/cluster/security/keys-and-expulsions.ts';
import { Client } from '../../../src/rpc/client.ts';
import type { TestHost } from '../../../src/testing/test-network.ts';
import type { MethodDescriptor } from '../../../src/wire/method.ts';
import type { TestCluster } from '../../support/test-cluster.ts';
import { at, callerNamed, startNodes } from '../../support/test-nodes.ts';

describe('a member that has prepared for its expulsion', () => {
  for (const target of ['n0', 'n1'])
    it(`cannot keep a key that it gave ${target} as made for that expulsion`, async () => {
      const { network, nodes } = await startNodes(2);
      const ask = callAsBad(network, target);
      const { keys } = await network.run(ask(securityMethod, { message: 'default', security: NOTHING_TO_SHARE }));
      const planted = { ...PLANTED, keys: { ...PLANTED.keys, clusterId: keys?.clusterId ?? '' } };
      await network.run(ask(securityMethod, { message: 'default', security: planted }));
      await network.run(at(nodes, 0).cluster.security.expel('bad'));
      for (const { cluster } of nodes) assert.equal(cluster.security.status().generation, 100);
    });
});

function badHost(network: TestCluster): TestHost {
  return network.host('stranger', { commonName: 'bad', subjectNames: ['URI:rpcnet:node:bad'] });
}

function callAsBad(network: TestCluster, nodeId: string) {
  const client = new Client(`${nodeId}:1000`, { runtime: badHost(network) });
  return <TRequest, TResponse>(method: MethodDescriptor<TRequest, TResponse>, request: TRequest): Promise<TResponse> =>
    client.unary(method, request, callerNamed('bad'));
}

const EXPULSION = { nodeId: 'bad', version: 1, isExpelled: true, reason: '', fingerprints: [], shared: [], isVouchedFor: true };
const PLANTED = { ...NOTHING_TO_SHARE, keys: { ...createKeyring(coverOf([EXPULSION])), generation: 99 } };
