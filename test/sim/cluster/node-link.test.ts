import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../src/base/errors/rpc-error.ts';
import type { Transport } from '../../../src/base/interfaces/transport.ts';
import {
  joinMethod,
  pingMethod,
  securityMethod,
  syncMethod,
  tagsMethod,
} from '../../../src/cluster/links/internal-calls.ts';
import { NOTHING_TO_SHARE } from '../../../src/cluster/security/keys-and-expulsions.ts';
import { NODE_ID_KEY, TARGET_EPOCHS_KEY } from '../../../src/cluster/security/peer-guard.ts';
import { createKeyring } from '../../../src/cluster/settings/keyring.ts';
import type { MemberRecord } from '../../../src/gossip/swim/exchange.ts';
import type { NodeInfo } from '../../../src/gossip/swim/node-info.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import { TestCluster } from '../../support/test-cluster.ts';
import { callerKnowing, callerNamed } from '../../support/test-nodes.ts';

describe('a joining node to a cluster whose view does not fit one response', () => {
  /** The milliseconds after its join until it knows all; the others have their addresses from `addressOf`. */
  const untilAllIsKnown = async (addressOf: (nodeId: string) => string): Promise<number> => {
    const network = new TestCluster();
    const seed = await network.node('seed');
    const stranger = strangerTo(network, 'seed:1000');
    // With long tags about 150 members fit one answer: the join brings some, and several exchanges bring the rest.
    // More would have to answer for their names.
    const count = 300;
    for (let i = 0; i < count; i += 100) {
      const names = Array.from({ length: 100 }, (_, k) => `m${i + k}`);
      const joins = names.map((nodeId) => join(stranger, { ...member(nodeId), address: addressOf(nodeId) }));
      await network.run(Promise.all(joins));
    }
    await stranger.close();
    assert.equal(seed.cluster.nodes().length, count + 1);
    const newcomer = await network.node('newcomer', { seeds: ['seed:1000'] });
    assert.ok(newcomer.cluster.nodes().length < count, 'the join alone brings not all');
    const joinedAt = network.clock.now();
    while (newcomer.cluster.nodes().length < count + 2 && network.clock.now() < joinedAt + 10_000)
      await network.advance(10);
    return network.clock.now() - joinedAt;
  };

  it('knows all of it right after its join', async () => {
    const tookMs = await untilAllIsKnown(() => 'seed:1000');
    assert.ok(tookMs <= 150, `${tookMs} ms`);
  });

  it('asks the seed when another member does not respond', async () => {
    const tookMs = await untilAllIsKnown((nodeId) => `${nodeId}:1`);
    assert.ok(tookMs <= 3_300, `${tookMs} ms`);
  });
});

describe('a node that is asked by very many at once', () => {
  it('exchanges views with 16 of them, and tells the others when to come back', async () => {
    const network = new TestCluster();
    await network.node('seed');
    const outcomes = await ask(network, 40, (stranger, i) => sync(stranger, member(`m${i}`)));
    assert.equal(outcomes.filter((outcome) => outcome === 'served').length, 16);
    for (const outcome of outcomes) if (outcome !== 'served') assertBusy(outcome);
  });

  it('gives large tags to 16 of them, of its own cluster', async () => {
    const network = new TestCluster();
    await network.node('seed', { tags: { text: 'x'.repeat(5000) } });
    const question = { clusterName: 'default', wanted: [] };
    const named = callerNamed('stranger');
    const outcomes = await ask(network, 40, (stranger, i) =>
      stranger.unary(tagsMethod, question, callerNamed(`m${i}`)),
    );
    assert.equal(outcomes.filter((outcome) => outcome === 'served').length, 16);
    for (const outcome of outcomes) if (outcome !== 'served') assertBusy(outcome);
    const [refused] = await ask(network, 1, (stranger) =>
      stranger.unary(tagsMethod, { ...question, clusterName: 'another' }, named),
    );
    assert.ok(refused !== 'served' && refused?.code === 'FAILED_PRECONDITION', String(refused));
  });

  it('takes 128 joining nodes in, also while as many exchanges as may be are under way', async () => {
    const network = new TestCluster();
    const seed = await network.node('seed');
    const syncs = ask(network, 40, (stranger, i) => sync(stranger, member(`s${i}`)));
    const joins = await ask(network, 200, (stranger, i) => join(stranger, member(`m${i}`)));
    await syncs;
    assert.equal(joins.filter((outcome) => outcome === 'served').length, 128);
    for (const outcome of joins) if (outcome !== 'served') assertBusy(outcome);
    assert.equal(seed.cluster.nodes().filter(({ nodeId }) => nodeId.startsWith('m')).length, 128);
  });
});

describe('a joining node whose seed is slow', () => {
  it('joins over the connection that an earlier attempt asked for', async () => {
    const network = new TestCluster();
    await network.node('seed');
    const { transport } = network.host('newcomer');
    let connects = 0;
    const counting: Transport = {
      ...transport,
      connect: (...parameters) => {
        connects += 1;
        return transport.connect(...parameters);
      },
    };
    // A handshake takes longer than an attempt may.
    network.setConditions({ latencyMs: 1_700 });
    const newcomer = await network.node(
      'newcomer',
      { seeds: ['seed:1000'], waitForJoin: false },
      { transport: counting },
    );
    await network.advance(6_500);
    network.setConditions({ latencyMs: 1 });
    await network.run(newcomer.cluster.ready({ minNodes: 2 }));
    assert.equal(connects, 1);
  });

  it('has joined when a member exchanges views with it, though no response to its own join came', async () => {
    const network = new TestCluster();
    const seed = await network.node('seed');
    seed.server.registerMethod({
      kind: 'unary',
      method: joinMethod,
      handle: () => new Promise<never>(() => undefined),
    });
    const joining = network.node('newcomer', { seeds: ['seed:1000'] });
    await network.advance(6_000);
    const sender = seed.cluster.node('seed') as NodeInfo;
    const stranger = strangerTo(network, 'newcomer:1000');
    const { epoch } = await network.run(stranger.unary(pingMethod, undefined, callerNamed('seed')));
    await network.run(sync(stranger, sender, { [TARGET_EPOCHS_KEY]: String(epoch) }));
    await stranger.close();
    const newcomer = await joining;
    assert.equal(newcomer.cluster.node('seed')?.state, 'alive');
  });

  it('says that the seed was not reached when there is no connection in time', async () => {
    const network = new TestCluster();
    await network.node('seed');
    network.setConditions({ latencyMs: 60_000 });
    const attempt = network.node('newcomer', { seeds: ['seed:1000'], joinTimeoutMs: 20_000 });
    await assert.rejects(network.run(attempt), {
      code: 'UNAVAILABLE',
      message: /^No seed could be reached within 20000 ms \(seed:1000: /,
    });
  });
});

describe('a node that the other side is too busy for', () => {
  it('asks again when it was told to, until it is served', async () => {
    const network = new TestCluster();
    const asked: number[] = [];
    const a = await network.node('a', { tuning: { syncIntervalMs: 0 } });
    a.server.registerMethod({
      kind: 'unary',
      method: syncMethod,
      handle: () => {
        asked.push(network.clock.now());
        if (asked.length <= 2) throw new RpcError('RESOURCE_EXHAUSTED', 'full', { retryAfterMs: 300 });
        return {
          message: { sender: member('a'), records: [], wanted: [], hasMore: false },
          security: NOTHING_TO_SHARE,
        };
      },
    });
    await network.node('b', { seeds: ['a:1000'], tuning: { syncIntervalMs: 20_000 } });
    // The first sync starts at a random time within the interval.
    for (let waitedMs = 0; asked.length === 0 && waitedMs <= 20_000; waitedMs += 100) await network.advance(100);
    await network.advance(5_000);
    const [first = 0, second = 0, third = 0] = asked;
    assert.equal(asked.length, 3);
    for (const pauseMs of [second - first, third - second])
      assert.ok(pauseMs >= 300 && pauseMs <= 620, `${pauseMs} ms`);
  });
});

describe('a node that adopts the gossip keys of another side', () => {
  it('tells ln n + 6 random nodes of a large cluster', async () => {
    const network = new TestCluster();
    const asked = new Set<string>();
    const { transport } = network.host('seed');
    const noting: Transport = {
      ...transport,
      connect: (address, ...rest) => {
        asked.add(address);
        return transport.connect(address, ...rest);
      },
    };
    const quiet = { syncIntervalMs: 0, reliablePing: false, probeIntervalMs: 60_000 };
    const seed = await network.node('seed', { tuning: quiet }, { transport: noting });
    const stranger = strangerTo(network, 'seed:1000');
    for (let i = 0; i < 500; i += 100) {
      const names = Array.from({ length: 100 }, (_, k) => `m${i + k}`);
      const joins = names.map((nodeId) => join(stranger, { ...member(nodeId), address: `${nodeId}:1` }));
      await network.run(Promise.all(joins));
    }
    asked.clear();
    const keys = { ...createKeyring(''), generation: 5 };
    const telling = stranger.unary(
      securityMethod,
      { message: 'default', security: { ...NOTHING_TO_SHARE, keys } },
      callerKnowing('m0', seed),
    );
    await network.run(telling);
    await network.advance(20_000);
    await stranger.close();
    assert.equal(asked.size, 13);
  });
});

/** What became of each call, all made in one moment by somebody outside the cluster. */
async function ask(
  network: TestCluster,
  count: number,
  call: (stranger: Client, i: number) => Promise<unknown>,
): Promise<('served' | RpcError)[]> {
  const stranger = strangerTo(network, 'seed:1000');
  await network.run(stranger.connect());
  const calls = Array.from({ length: count }, (_, i) =>
    call(stranger, i).then(
      () => 'served' as const,
      (error: RpcError) => error,
    ),
  );
  const outcomes = await network.run(Promise.all(calls));
  await stranger.close();
  return outcomes;
}

function assertBusy(error: RpcError): void {
  assert.equal(error.code, 'RESOURCE_EXHAUSTED');
  assert.ok((error.retryAfterMs ?? 0) >= 125 && (error.retryAfterMs ?? 0) <= 375, String(error.retryAfterMs));
}

function strangerTo(network: TestCluster, address: string): Client {
  const runtime = network.host('stranger');
  return new Client(address, { runtime });
}

/** A node at whose address the seed answers, so that it can be asked about the others; with tags as long as they may be. */
function member(nodeId: string): MemberRecord {
  const tags = { text: 'x'.repeat(500) };
  return { nodeId, epoch: 1, incarnation: 0, state: 'alive', address: 'seed:1000', gossipAddress: `${nodeId}:2`, tags };
}

/** The node joins through the one that the client calls. */
function join(client: Client, self: MemberRecord): Promise<unknown> {
  const message = { clusterName: 'default', minVersion: 1, maxVersion: 1, self };
  return client.unary(joinMethod, { message, security: NOTHING_TO_SHARE }, callerNamed(self.nodeId));
}

/** The node exchanges views with the one that the client calls. */
function sync(client: Client, sender: MemberRecord, metadata = {}): Promise<unknown> {
  const message = { clusterName: 'default', sender, page: 0, pages: 1, digest: [], records: [] };
  return client.unary(
    syncMethod,
    { message, security: NOTHING_TO_SHARE },
    { metadata: { [NODE_ID_KEY]: sender.nodeId, ...metadata } },
  );
}
