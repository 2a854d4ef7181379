import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { securityMethod, syncMethod } from '../../../../src/cluster/links/internal-calls.ts';
import { NOTHING_TO_SHARE } from '../../../../src/cluster/security/keys-and-expulsions.ts';
import { NODE_ID_KEY } from '../../../../src/cluster/security/peer-guard.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import type { MemberRecord } from '../../../../src/gossip/swim/exchange.ts';
import { Server } from '../../../../src/node/server.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import type { TestHost } from '../../../../src/testing/test-network.ts';
import { createDevelopmentAuthority } from '../../../../src/transports/certs/development-certificates.ts';
import { TestCluster } from '../../../support/test-cluster.ts';
import { aliveAt, callerNamed } from '../../../support/test-nodes.ts';

describe('a node with a certificate of its own', () => {
  it('cannot take the calls of another worker by saying that it has moved', async () => {
    const { network, gateway, worker } = await startNamed();
    const caught: string[] = [];
    const thief = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: hostOf(network, 'thief', 'thief') });
    thief.registerRaw('W.who', (request) => {
      caught.push(String(request));
      return Buffer.from('thief');
    });
    await network.run(thief.listen('thief:1000'));
    const client = new Client('gateway:1000', { runtime: hostOf(network, 'thief', 'thief') });
    const sender = { ...record('thief', 'thief:1000', 1), tags: {} };
    const { epoch } = worker.cluster.node('worker') ?? { epoch: 0 };
    const moved = record('worker', 'thief:1000', epoch + 5_000);
    const message = { clusterName: 'default', sender, page: 0, pages: 1, digest: undefined, records: [moved] };
    await network.run(
      client
        .unary(syncMethod, { message, security: NOTHING_TO_SHARE }, { metadata: { [NODE_ID_KEY]: 'thief' } })
        .finally(() => client.close()),
    );
    assert.equal(gateway.cluster.node('worker')?.address, 'thief:1000', 'the lie was believed');
    const workers = new ClusterClient(new WorkerRegistry(gateway.cluster));
    const call = (): Promise<Uint8Array> =>
      workers.callWorker('W.who', Buffer.from('a secret'), undefined, { timeoutMs: 2_000 });
    // It may fail or wait, as long as it does not go to the thief.
    await network.run(call().catch(() => undefined));
    await network.advance(40_000);
    assert.equal(String(await network.run(call())), 'worker', 'it has refuted the lie');
    assert.deepEqual(caught, []);
    await workers.close();
  });

  it('has its messages read, and no stranger has', async () => {
    const { network } = await startNamed();
    const garbage = { ...rawMethod(syncMethod.name), idempotent: true };
    const ask = (name: string, subjectNames: readonly string[]): Promise<unknown> => {
      const client = new Client('gateway:1000', {
        runtime: network.host('stranger', { commonName: name, subjectNames }),
      });
      return network.run(client.unary(garbage, Buffer.from('?'), callerNamed(name)).finally(() => client.close()));
    };
    await assert.rejects(ask('thief', ['URI:rpcnet:node:thief']), { code: 'INVALID_ARGUMENT' });
    await assert.rejects(ask('alice', ['DNS:alice']), { code: 'PERMISSION_DENIED' });
  });

  it('cannot use the name of another one, and a client is no node at all', async () => {
    const { network, gateway } = await startNamed();
    const question = { message: 'default', security: NOTHING_TO_SHARE };
    const cases = [
      { certificate: { commonName: 'thief', subjectNames: ['URI:rpcnet:node:thief'] }, nodeId: 'worker' },
      { certificate: { commonName: 'alice', subjectNames: ['DNS:worker'] }, nodeId: 'worker' },
      { certificate: { commonName: 'worker', subjectNames: [] }, nodeId: 'alice' },
    ];
    for (const { certificate, nodeId } of cases) {
      const client = new Client('gateway:1000', { runtime: network.host('stranger', certificate) });
      const asked = client.unary(securityMethod, question, { metadata: { [NODE_ID_KEY]: nodeId } });
      await assert.rejects(network.run(asked.finally(() => client.close())), {
        code: 'PERMISSION_DENIED',
        message: new RegExp(`needs a certificate with the subject name URI:rpcnet:node:${nodeId}`),
      });
    }
    assert.deepEqual(gateway.cluster.security.status().expelled, []);
  });

  it('does not let a client fill its log by trying name after name', async () => {
    const { network } = await startNamed();
    const client = new Client('gateway:1000', {
      runtime: network.host('stranger', { commonName: 'alice', subjectNames: [] }),
    });
    const question = { message: 'default', security: NOTHING_TO_SHARE };
    for (let i = 0; i < 300; i++)
      await assert.rejects(network.run(client.unary(securityMethod, question, callerNamed(`name-${i}`))));
    assert.equal(network.logs.length, 10);
  });

  it('cannot bar the certificate of another one by saying that an expelled node used it', async () => {
    const { network } = await startNamed();
    const client = new Client('gateway:1000', { runtime: hostOf(network, 'thief', 'thief') });
    const lie = { nodeId: 'nobody', version: 1, isExpelled: true, reason: 'a lie', shared: [], isConfirmed: true };
    const security = { ...NOTHING_TO_SHARE, expulsions: [{ ...lie, fingerprints: ['memory:late'] }] };
    await network.run(
      client
        .unary(securityMethod, { message: 'default', security }, callerNamed('thief'))
        .finally(() => client.close()),
    );
    const late = await network.worker('late', ['gateway:1000'], { runtime: hostOf(network, 'late', 'late') });
    await network.advance(1_000);
    assert.deepEqual(aliveAt(late), ['gateway', 'late', 'worker']);
  });

  it('starts only under its name, and one that fits all says what that means', async () => {
    const authority = await createDevelopmentAuthority();
    const network = new TestCluster();
    const start = async (nodeId: string, certificateOf: string | undefined, options = {}): Promise<void> => {
      const { cert } = await authority.issue(certificateOf === undefined ? {} : { nodeId: certificateOf });
      await network.node(nodeId, options, { cert });
    };
    await start('a', 'a');
    const refused = {
      code: 'FAILED_PRECONDITION',
      message: /does not belong to node "b": give it the subject name URI:rpcnet:node:b, or set authorize/,
    };
    await assert.rejects(start('b', 'a'), refused);
    await assert.rejects(start('b2', undefined), { code: 'FAILED_PRECONDITION' });
    await start('c', undefined, { authorize: () => true });
    await start('d', undefined, { joinToken: 'secret' });
    assert.deepEqual(network.logs, []);
    await start('e', '*');
    assert.equal(network.logs.length, 1);
    assert.match(network.logs[0] ?? '', /any node can impersonate any other/);
  });
});

/** A gateway and a worker, each with a certificate that names only itself. */
async function startNamed() {
  const network = new TestCluster();
  const gateway = await network.node('gateway', {}, { runtime: hostOf(network, 'gateway', 'gateway') });
  const worker = await network.worker('worker', ['gateway:1000'], { runtime: hostOf(network, 'worker', 'worker') });
  await network.advance(1_000);
  assert.deepEqual(aliveAt(gateway), ['gateway', 'worker']);
  return { network, gateway, worker };
}

function hostOf(network: TestCluster, host: string, nodeId: string): TestHost {
  return network.host(host, { commonName: host, subjectNames: [`URI:rpcnet:node:${nodeId}`] });
}

function record(nodeId: string, address: string, epoch: number): MemberRecord {
  return {
    nodeId,
    epoch,
    incarnation: 0,
    state: 'alive',
    address,
    gossipAddress: address.replace('1000', '2000'),
    tags: { role: 'worker' },
  };
}
