import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import { ByteWriter } from '../../../../src/base/util/byte-writer.ts';
import { hashText } from '../../../../src/base/util/hash-text.ts';
import type { Codec } from '../../../../src/codecs/layout/method.ts';
import {
  type SyncReply,
  syncReplyCodec,
  syncRequestCodec,
  tagsReplyCodec,
  tagsRequestCodec,
} from '../../../../src/gossip/swim/exchange.ts';
import { aliveOf, EngineUnderTest, EPOCH, recordOf } from './engine-under-test.ts';

describe('a node that hears of a newer process with its name', () => {
  it('does not take its own response for that of the other process', () => {
    const push = { kind: 'left', nodeId: 'me', epoch: EPOCH + 1, incarnation: 0 } as const;
    // A twin draws the same random step, which an attacker guesses within some hundred tries.
    const twin = new EngineUnderTest().meet('liar');
    twin.receive('liar', push);
    const epoch = twin.swim.node('me')?.epoch ?? 0;
    const engine = new EngineUnderTest().meet('liar');
    const effects = engine.receive('liar', { ...aliveOf('me', { epoch }), address: 'alias-of-me:1' }, push);
    const ping = effects.find((effect) => effect.kind === 'sendReliablePing');
    assert.ok(ping);
    assert.equal(engine.swim.node('me')?.epoch, epoch);
    engine.swim.handleReliablePingResult(
      ping.token,
      { kind: 'answered', nodeId: 'me', epoch, incarnation: 0 },
      engine.now,
    );
    assert.ok(engine.swim.partition.hasQuorum(engine.now), 'it still runs');
  });

  it('does not do so after a seed has sent it back to an earlier epoch', () => {
    const engine = new EngineUnderTest().meet('liar');
    const epoch = EPOCH + 1;
    const effects = engine.receive('liar', { ...aliveOf('me', { epoch }), address: 'alias-of-me:1' });
    const ping = effects.find((effect) => effect.kind === 'sendReliablePing') ?? assert.fail();
    const sender = new EngineUnderTest({ nodeId: 'liar' }).swim.createJoinRequest().self;
    const reply = {
      kind: 'accepted',
      version: 1,
      sender,
      epochFloor: 1,
      members: [],
      presentEpoch: EPOCH,
      hasMore: false,
    } as const;
    engine.swim.handleJoinReply(reply, engine.swim.createJoinRequest(), engine.now);
    engine.swim.handleReliablePingResult(
      ping.token,
      { kind: 'answered', nodeId: 'me', epoch, incarnation: 0 },
      engine.now,
    );
    assert.ok(engine.swim.partition.hasQuorum(engine.now), 'it still runs');
  });
});

describe('two different announcements with one version', () => {
  for (const lie of [{ address: 'elsewhere:1' }, { gossipAddress: 'elsewhere:2' }, { tags: { role: 'none' } }]) {
    it(`make their node announce its ${Object.keys(lie)} again`, () => {
      const observer = new EngineUnderTest().meet('a', 'liar');
      observer.receive('liar', { ...aliveOf('a', { incarnation: 2 }), ...lie });
      observer.receive('a', aliveOf('a', { incarnation: 2 }));
      assert.equal(observer.stateOf('a'), 'suspect');
    });

    it(`meet when two nodes compare their views, and one has the false ${Object.keys(lie)}`, () => {
      const victim = new EngineUnderTest().meet('a', 'b');
      const other = new EngineUnderTest({ nodeId: 'other' }).meet('a', 'b');
      victim.receive(
        'b',
        { ...aliveOf('a', { incarnation: 2 }), ...lie },
        aliveOf('b', { incarnation: 1, tags: { x: '1', y: '2' } }),
      );
      other.receive('b', aliveOf('a', { incarnation: 2 }), aliveOf('b', { incarnation: 1, tags: { y: '2', x: '1' } }));
      const { reply } = other.swim.handleSyncRequest(
        roundTrip(syncRequestCodec, victim.swim.createSyncRequest()),
        other.now,
      );
      assert.deepEqual(
        reply?.records.map(({ nodeId }) => nodeId),
        ['a'],
      );
      victim.swim.handleSyncReply(reply, victim.now);
      assert.equal(victim.stateOf('a'), 'suspect');
    });

    it(`are refuted by the node that hears the false ${Object.keys(lie)}`, () => {
      const owner = new EngineUnderTest().meet('b');
      owner.receive('b', aliveOf('me'));
      assert.equal(owner.swim.node('me')?.incarnation, 0);
      owner.receive('b', { ...aliveOf('me'), ...lie });
      assert.equal(owner.swim.node('me')?.incarnation, 1);
    });
  }
});

describe('a forged address that is corrected after a suspicion', () => {
  it('is reported as a restart, which a recovery does not cancel out', () => {
    const observer = new EngineUnderTest().meet('a', 'liar');
    observer.receive(
      'liar',
      { ...aliveOf('a', { incarnation: 2 }), address: 'elsewhere:1' },
      aliveOf('a', { incarnation: 2 }),
    );
    const before = observer.effects.length;
    observer.receive('a', aliveOf('a', { incarnation: 3 }));
    const events = observer.effects.slice(before).flatMap((effect) => ('event' in effect ? [effect.event.kind] : []));
    assert.deepEqual(events, ['nodeRecovered', 'nodeRestarted']);
  });
});

describe('an exchange of views', () => {
  it('is refused with more records than a node sends at once', () => {
    const records = Array.from({ length: 6_000 }, () => recordOf('ghost'));
    assert.throws(
      () => sendOverWire({ sender: recordOf('liar'), records, wanted: [], hasMore: false }),
      /records take more than/,
    );
  });

  it('is refused with records that are long only on the wire', () => {
    // The reference replaces the tags before it.
    const padded = recordOf('ghost', {
      tags: { text: 'x'.repeat(500) },
      tagsReference: { bytes: 1_000, hash: '0'.repeat(32) },
    });
    const records = Array.from({ length: 1_000 }, () => padded);
    assert.throws(
      () => sendOverWire({ sender: recordOf('liar'), records, wanted: [], hasMore: false }),
      /records take more than/,
    );
  });

  it('is answered once for a name that its digest repeats', () => {
    const engine = new EngineUnderTest().meet('a', 'liar');
    const digest = new Array(100).fill({ ...recordOf('a'), checksum: 1 });
    const request = { clusterName: 'default', sender: recordOf('liar'), page: 0, pages: 1, digest, records: [] };
    assert.equal(
      engine.swim.handleSyncRequest(request, engine.now).reply?.records.filter(({ nodeId }) => nodeId === 'a').length,
      1,
    );
  });

  it('stays readable when made-up names all fall on one page', () => {
    const engine = new EngineUnderTest();
    const names = Array.from({ length: 11_000 }, (_, i) => `ghost${i}`).filter((nodeId) => hashText(nodeId) % 2 === 0);
    const records = names.map((nodeId) => recordOf(nodeId));
    engine.take(
      engine.swim.handleSyncReply({ sender: recordOf('liar'), records, wanted: [], hasMore: false }, engine.now)
        .effects,
    );
    assert.equal(roundTrip(syncRequestCodec, engine.swim.createSyncRequest()).digest?.length, 5_000);
  });

  it('shows subscribers no worker without an address', () => {
    const engine = new EngineUnderTest().meet('liar');
    const ghost = { ...recordOf('ghost'), state: 'failed', address: '', tags: { role: 'worker' } } as const;
    const request = {
      clusterName: 'default',
      sender: recordOf('liar'),
      page: 0,
      pages: 1,
      digest: [],
      records: [ghost],
    };
    engine.swim.handleSyncRequest(request, engine.now);
    engine.receive('liar', { kind: 'suspect', nodeId: 'ghost', epoch: EPOCH, incarnation: 1, from: 'liar' });
    assert.equal(engine.swim.node('ghost'), undefined);
  });

  it('stays readable while a node without an address is suspect', () => {
    const engine = new EngineUnderTest().meet('liar');
    const ghost = { nodeId: 'ghost', epoch: EPOCH };
    engine.receive(
      'liar',
      { kind: 'left', ...ghost, incarnation: 0 },
      { kind: 'suspect', ...ghost, incarnation: 1, from: 'liar' },
    );
    const request = { clusterName: 'default', sender: recordOf('b'), page: 0, pages: 1, digest: [], records: [] };
    const { reply } = engine.swim.handleSyncRequest(request, engine.now);
    assert.ok(reply);
    assert.deepEqual(
      sendOverWire(reply).records.map(({ nodeId }) => nodeId),
      ['liar', 'b'],
    );
  });
});

describe('a list that is longer than a node sends', () => {
  const [clusterName, nodeId, sender] = ['default', 'ghost', recordOf('liar')];
  const lists: Record<string, readonly [limit: number, send: (count: number) => unknown]> = {
    'digest entries': [
      5_000,
      (count) =>
        roundTrip(syncRequestCodec, {
          clusterName,
          sender,
          page: 0,
          pages: 1,
          digest: Array(count).fill(sender),
          records: [],
        }),
    ],
    'wanted records': [
      5_000,
      (count) => sendOverWire({ sender, records: [], wanted: Array(count).fill(nodeId), hasMore: false }),
    ],
    'wanted tags': [
      64,
      (count) =>
        roundTrip(tagsRequestCodec, { clusterName, wanted: Array(count).fill({ nodeId, hash: '0'.repeat(32) }) }),
    ],
    'found tags': [
      64,
      (count) => roundTrip(tagsReplyCodec, { found: Array(count).fill({ nodeId, encoded: new Uint8Array() }) }),
    ],
  };
  for (const [what, [limit, send]] of Object.entries(lists))
    it(`is refused: more than ${limit} ${what}`, () => {
      send(limit);
      assert.throws(() => send(limit + 1), /is too long/);
    });
});

function sendOverWire(reply: SyncReply): SyncReply {
  return roundTrip(syncReplyCodec, reply);
}

function roundTrip<T>(codec: Codec<T>, message: T): T {
  const writer = new ByteWriter();
  codec.encode(message, writer);
  return codec.decode(new ByteReader(writer.take()));
}
