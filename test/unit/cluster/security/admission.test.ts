import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { joinMethod, pingMethod, securityMethod, syncMethod } from '../../../../src/cluster/links/internal-calls.ts';
import { proofFor } from '../../../../src/cluster/security/join-tokens.ts';
import { type KeysAndExpulsions, NOTHING_TO_SHARE } from '../../../../src/cluster/security/keys-and-expulsions.ts';
import { NODE_ID_KEY } from '../../../../src/cluster/security/peer-guard.ts';
import {
  configuredKeyring,
  createKeyring,
  gossipKey,
  hashedKeyring,
} from '../../../../src/cluster/settings/keyring.ts';
import type { ClusterOptions } from '../../../../src/cluster/settings/options.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { LogThrottle } from '../../../../src/rpc/runtime/throttled-log.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';
import { aliveAt, at, callerNamed, joinAs, strangerAs, strangerRecord } from '../../../support/test-nodes.ts';

describe('nodes of two clusters', () => {
  it('do not mix keys or expulsions, though one authority signed for both', async () => {
    const network = new TestCluster();
    const a = await network.node('a', { clusterName: 'one' });
    const client = strangerAs(network, 'b', 'a:1000');
    const { keyIds } = a.cluster.security.status();
    const expulsion = {
      nodeId: 'x',
      version: 9,
      isExpelled: true,
      reason: '',
      fingerprints: [],
      shared: [],
      isConfirmed: true,
    };
    const security = { keys: { ...createKeyring(''), generation: 7 }, keyAgeMs: 0, expulsions: [expulsion] };
    const refusal = { code: 'FAILED_PRECONDITION', message: /cluster names differ/ };
    const message = { clusterName: 'two', sender: strangerRecord('b'), page: 0, pages: 1, digest: [], records: [] };
    await assert.rejects(
      network.run(client.unary(securityMethod, { message: 'two', security }, callerNamed('b'))),
      refusal,
    );
    await assert.rejects(network.run(client.unary(syncMethod, { message, security }, callerNamed('b'))), refusal);
    await assert.rejects(network.node('b', { clusterName: 'two', seeds: ['a:1000'] }), {
      code: 'FAILED_PRECONDITION',
      message: /"one", not "two"/,
    });
    assert.equal(network.logs.filter((line) => /refused the join of a node.*one.*not.*two/.test(line)).length, 1);
    await client.close();
    const { keyIds: now, expelled } = a.cluster.security.status();
    assert.deepEqual({ now, expelled }, { now: keyIds, expelled: [] });
  });

  it('do not read each other, even with the same configured key', async () => {
    const network = new TestCluster();
    const secret = new Uint8Array(32).fill(1);
    const nodes = [
      await network.node('a', { clusterName: 'one', gossipKey: secret }),
      await network.node('b', { clusterName: 'two', gossipKey: secret }),
    ];
    const packets: Uint8Array[] = [];
    const ear = await network.host('ear').datagrams.bind('ear:5', (bytes) => void packets.push(bytes));
    // What the first sends to somebody new, the second is given.
    const client = strangerAs(network, 'c', 'a:1000');
    const self = { ...strangerRecord('c'), gossipAddress: 'ear:5' };
    await network.run(
      client.unary(
        joinMethod,
        { message: { clusterName: 'one', minVersion: 1, maxVersion: 1, self }, security: sameKeys() },
        callerNamed('c'),
      ),
    );
    await network.advance(2_000);
    assert.ok(packets.length > 0);
    const target = at(nodes, 1).cluster.node('b')?.gossipAddress as string;
    const recorded = [...packets];
    for (const packet of recorded) ear.send(packet, target);
    await network.advance(100);
    assert.deepEqual(at(nodes, 1).cluster.security.status().refusedDatagrams, { notAuthentic: recorded.length });
    await client.close();
    await ear.close();

    function sameKeys(): KeysAndExpulsions {
      return {
        ...NOTHING_TO_SHARE,
        keys: hashedKeyring(configuredKeyring(gossipKey(secret), undefined), `${self.epoch} c`),
      };
    }
  });
});

describe('who may take part', () => {
  it('is decided by authorize, for joins and for exchanges', async () => {
    const network = new TestCluster();
    const options: ClusterOptions = {
      authorize: ({ nodeId, certificate }) => certificate?.subjectNames.includes(`DNS:${nodeId}`) ?? false,
    };
    const a = await network.node('a', options);
    const b = await network.node('b', { ...options, seeds: ['a:1000'] });
    await assert.rejects(network.run(joinAs(network, { commonName: 'c', nodeId: 'b2' }, 'a:1000')), {
      code: 'PERMISSION_DENIED',
      message: /authorize.*"b2"/,
    });
    const client = strangerAs(network, 'c', 'a:1000');
    const message = { clusterName: 'default', sender: strangerRecord('b'), page: 0, pages: 1, digest: [], records: [] };
    await assert.rejects(
      network.run(client.unary(syncMethod, { message, security: NOTHING_TO_SHARE }, callerNamed('b'))),
      {
        code: 'PERMISSION_DENIED',
      },
    );
    await assert.rejects(
      network.run(client.unary(securityMethod, { message: 'default', security: NOTHING_TO_SHARE })),
      {
        code: 'PERMISSION_DENIED',
      },
    );
    await client.close();
    await network.advance(500);
    assert.deepEqual(aliveAt(a), ['a', 'b']);
    assert.deepEqual(aliveAt(b), ['a', 'b']);
  });

  it('must send its node id, so that an expelled node cannot hide its name', async () => {
    const network = new TestCluster();
    const a = await network.node('a', { joinToken: 'secret' }, { clientAuth: 'none' });
    await network.run(a.cluster.security.expel('x'));
    const client = new Client('a:1000', { runtime: network.host('x') });
    await network.run(client.connect());
    const nameless = { metadata: proofFor(client.connection?.peer ?? assert.fail('no connection'), 'secret') };
    const named = { metadata: { ...nameless.metadata, [NODE_ID_KEY]: 'x' } };
    const question = { message: 'default', security: NOTHING_TO_SHARE };
    const denied = { code: 'PERMISSION_DENIED', message: /node id is missing/ };
    await assert.rejects(network.run(client.unary(securityMethod, question, nameless)), denied);
    await assert.rejects(network.run(client.unary(pingMethod, undefined, nameless)), denied);
    await assert.rejects(network.run(client.unary(securityMethod, question, named)), {
      code: 'PERMISSION_DENIED',
      message: /expelled/,
    });
    await client.close();
  });

  it('is refused when authorize throws, and the error is logged', async () => {
    const network = new TestCluster();
    await network.node('a', {
      authorize: () => {
        throw new Error('no list');
      },
    });
    await assert.rejects(network.node('b', { seeds: ['a:1000'] }), { code: 'PERMISSION_DENIED' });
    assert.ok(network.logs.some((line) => /authorize threw.*no list/.test(line)));
  });

  it('may be among its own seeds without a warning', async () => {
    const network = new TestCluster();
    await network.node('a');
    await network.node('b', { seeds: ['b:1000', 'a:1000'] });
    await network.advance(1_000);
    assert.deepEqual(
      network.logs.filter((line) => /refused the join|refused a peer/.test(line)),
      [],
    );
  });

  it('is logged once in a while for each reason when it is refused', async () => {
    const network = new TestCluster();
    await network.node('a', { authorize: ({ nodeId }) => nodeId !== 'b' });
    const client = strangerAs(network, 'x', 'a:1000');
    for (const metadata of [{}, {}, { [NODE_ID_KEY]: 'b' }, { [NODE_ID_KEY]: 'b' }, {}]) {
      await assert.rejects(network.run(client.unary(pingMethod, undefined, { metadata })), {
        code: 'PERMISSION_DENIED',
      });
    }
    await client.close();
    const refused = network.logs.filter((line) => /refused a peer/.test(line));
    assert.equal(refused.length, 2, refused.join('\n'));
    assert.match(refused[0] ?? '', /node id is missing/);
    assert.match(refused[1] ?? '', /authorize refused/);
  });

  it('is logged when it is refused, however many reasons another host has made up', () => {
    const line = new LogThrottle({ now: () => 0 });
    for (let reason = 0; reason < 200; reason++) line.allows(String(reason), 'stranger');
    assert.ok(line.allows('0', 'other'));
  });

  it('can use any of several join tokens, so that they can be replaced node by node', async () => {
    const network = new TestCluster();
    const start = (
      nodeId: string,
      joinToken: string | readonly string[],
      seeds?: readonly string[],
    ): Promise<TestNode> => network.node(nodeId, { joinToken, ...(seeds && { seeds }) }, { clientAuth: 'none' });
    await start('a', ['old', 'new']);
    await start('b', ['new', 'old'], ['a:1000']);
    const c = await start('c', 'old', ['a:1000']);
    await start('d', 'new', ['b:1000']);
    await assert.rejects(start('e', 'other', ['a:1000']), { code: 'PERMISSION_DENIED', message: /join token/ });
    await assert.rejects(start('f', 'new', ['c:1000']), { code: 'PERMISSION_DENIED' });
    await network.advance(2_000);
    assert.deepEqual(aliveAt(c), ['a', 'b', 'c', 'd']);
    const refused = network.logs.filter((line) => /refused a peer/.test(line));
    assert.ok(
      refused.length > 0 && refused.every((line) => /needs .* or the join token/.test(line)),
      refused.join('\n'),
    );
    await assert.rejects(start('g', []), { code: 'INVALID_ARGUMENT', message: /joinToken/ });
    await assert.rejects(start('h', ['x', '']), { code: 'INVALID_ARGUMENT' });
  });
});
