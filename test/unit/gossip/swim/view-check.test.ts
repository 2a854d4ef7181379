import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import { PhiDetector } from '../../../../src/gossip/failure-detector/phi.ts';
import { readServiceLoads } from '../../../../src/gossip/swim/service-loads.ts';
import { aliveOf, EngineUnderTest, EPOCH, partsIn, recordOf, sentIn } from './engine-under-test.ts';

const ping = (viewChecksum) => ({ kind: 'ping', sequence: 1, targetId: 'me', targetEpoch: EPOCH, viewChecksum });
const syncsOf = ({ effects }) => effects.filter(({ reason }) => reason === 'viewsDiffer').map(({ nodeId }) => nodeId);

/** An engine that knows these nodes, and has no updates to spread. */
function settled(nodeIds = 'ab', options = {}) {
  const engine = new EngineUnderTest(options).meet(...nodeIds);
  engine.pass(2_000, 'gossip', 'probe');
  return engine;
}

function nextPings(engine, seconds = 1) {
  engine.effects.length = 0;
  engine.pass(seconds * 1_000, 'probe');
  return partsIn(engine.effects, 'ping');
}

describe('the checksum of a view', () => {
  it('causes a sync with the sender only if the views differ', () => {
    const engine = settled();
    const checksumOf = (nodeIds) =>
      nextPings(settled(nodeIds, { nodeId: 'a', phi: new PhiDetector('a') }))[0].viewChecksum;
    engine.receive('a', ping(checksumOf(['b', 'me']) ?? assert.fail()));
    assert.deepEqual(syncsOf(engine), []);
    engine.receive('a', ping(checksumOf(['b', 'me', 'c'])));
    assert.deepEqual(syncsOf(engine), ['a']);
  });

  it('is not sent at rest', () => {
    const pings = nextPings(settled(), 60);
    assert.notEqual(pings[0].viewChecksum, undefined);
    assert.ok(pings.slice(32).every(({ viewChecksum }) => viewChecksum === undefined));
  });

  it('leaves the loads of a ping as they are, also for a decoder that knows only loads', () => {
    for (const loads of [undefined, [{ hash: 255, load: 3 }]]) {
      const engine = settled();
      engine.swim.setLoad(3, loads);
      const [{ serviceLoads, viewChecksum }] = nextPings(engine);
      assert.deepEqual([serviceLoads, typeof viewChecksum], [loads, 'number']);
      const { bytes } = engine.effects.find(({ kind }) => kind === 'sendDatagram');
      assert.deepEqual(readServiceLoads(new ByteReader(bytes.subarray(loads ? -11 : -5))).serviceLoads, loads);
    }
  });

  it('is ignored by a node that has updates to spread, is joining, or has syncs turned off', () => {
    const joining = settled();
    const reply = { kind: 'accepted', sender: recordOf('a'), members: [], hasMore: false, presentEpoch: EPOCH };
    joining.take(joining.swim.handleJoinReply(reply, joining.swim.createJoinRequest(), joining.now));
    for (const engine of [settled().meet('c'), joining, settled('ab', { tuning: { syncIntervalMs: 0 } })]) {
      engine.receive('a', ping(1));
      assert.deepEqual(syncsOf(engine), []);
    }
  });

  it('is compared by a node with a bad health score', () => {
    const engine = settled();
    engine.take(engine.swim.noteStall(5_000, engine.now));
    engine.receive('a', ping(1));
    assert.deepEqual([engine.swim.stats().healthScore > 0, syncsOf(engine)], [true, ['a']]);
  });

  it('causes ever fewer syncs if the views can never agree', () => {
    const engine = settled('abcd', { tuning: { maxMembers: 3 } });
    const seconds = [];
    for (let second = 0; second < 130; second++, engine.pass(1_000, 'gossip'))
      if (syncsOf({ effects: engine.receive('a', ping(1)) }).length > 0) seconds.push(second);
    assert.deepEqual(seconds, [0, 1, 3, 7, 15, 31, 61, 91, 121]);
  });
});

describe('the datagrams of a node with 200 peers', () => {
  const nodeIds = Array.from({ length: 200 }, (_, index) => `n${index}`);

  it('go to more nodes while many updates are queued', () => {
    const engine = new EngineUnderTest().meet(...nodeIds);
    engine.pass(engine.untilTimer('gossip', 0), 'gossip');
    assert.ok(new Set(sentIn(engine.effects).map(({ to }) => to)).size > 6);
  });

  it('tell new members too that the node leaves', () => {
    const { swim } = new EngineUnderTest().meet(...nodeIds);
    assert.ok(sentIn(swim.leave(0)).some(({ to }) => Number.parseInt(to.slice(1), 10) > 128));
  });
});

describe("a silent node that may still wait for its seed's reply", () => {
  const PROBING = ['probe', 'probeDirect', 'probeVerdict'];
  const join = (engine, nodeId) =>
    engine.take(
      engine.swim.handleJoinRequest({ ...engine.swim.createJoinRequest(), self: recordOf(nodeId) }, 1, engine.now),
    );
  const introductions = {
    'by its seed': join,
    'by another member': (engine, nodeId) => engine.meet('seed').receive('seed', aliveOf(nodeId)),
    'after a restart': (engine, nodeId) =>
      engine.meet('seed', nodeId).receive('seed', aliveOf(nodeId, { epoch: EPOCH + 1 })),
  };
  const nodeIds = Array.from({ length: 50 }, (_, index) => `n${index}`);
  const suspectsOf = (engine) => nodeIds.filter((nodeId) => engine.stateOf(nodeId) !== 'alive');

  for (const [name, introduce] of Object.entries(introductions))
    it(`is known at once, and among 50 joins is suspected only after the reply's timeout: ${name}`, () => {
      const engine = new EngineUnderTest();
      for (const nodeId of nodeIds) introduce(engine, nodeId);
      engine.pass(19_000, ...PROBING);
      assert.deepEqual(suspectsOf(engine), []);
      engine.pass(30_000, ...PROBING);
      assert.notDeepEqual(suspectsOf(engine), []);
    });

  it('is suspected as usual once it has sent gossip', () => {
    const engine = new EngineUnderTest();
    for (const nodeId of nodeIds) join(engine, nodeId);
    engine.meet(...nodeIds).pass(2_000, ...PROBING);
    assert.notDeepEqual(suspectsOf(engine), []);
  });

  it('is suspected as usual if it joins alone, so that its death does not hold up handoffs', () => {
    const engine = new EngineUnderTest();
    join(engine, 'new');
    engine.pass(2_000, ...PROBING);
    assert.equal(engine.stateOf('new'), 'suspect');
  });
});
