import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { MAX_EPOCH, MAX_INCARNATION } from '../../../../src/gossip/swim/wire-fields.ts';
import { aliveOf, assertAbove, EngineUnderTest, EPOCH, partsIn, recordOf } from './engine-under-test.ts';

const DAY_MS = 86_400_000;
const highest = { epoch: MAX_EPOCH, incarnation: MAX_INCARNATION };

describe('a name', () => {
  it('cannot be taken to the end of its range, whatever an update says', () => {
    const engine = new EngineUnderTest().meet('a', 'b');
    engine.receive('b', { kind: 'left', nodeId: 'a', ...highest });
    engine.receive('b', { kind: 'failed', nodeId: 'a', from: 'b', ...highest });
    engine.receive('b', { kind: 'suspect', nodeId: 'a', from: 'b', ...highest });
    engine.receive('b', { ...aliveOf('a', highest), address: 'elsewhere:1' });
    engine.receiveFrom({ nodeId: 'a', epoch: MAX_EPOCH, load: 0 }, aliveOf('a', highest));
    engine.swim.handleSyncRequest(
      {
        clusterName: 'default',
        sender: recordOf('b'),
        page: 0,
        pages: 1,
        digest: undefined,
        records: [recordOf('a', highest)],
      },
      engine.now,
    );
    const { epoch, state, address } = engine.swim.node('a') ?? {};
    assert.deepEqual({ epoch, state, address }, { epoch: EPOCH, state: 'alive', address: 'a:1' });
    assert.equal(engine.swim.stats().counters.dropped.futureLife, 6);
  });

  it('cannot be taken there step by step either', () => {
    const engine = new EngineUnderTest().meet('a', 'b');
    for (let step = 0; step < 200; step++)
      engine.receive('b', { kind: 'left', nodeId: 'a', epoch: EPOCH + DAY_MS + step * 59_000, incarnation: 0 });
    assert.equal(engine.swim.node('a')?.epoch, EPOCH + DAY_MS + 59_000);
  });

  it('cannot be taken there by the refutations of its own node', () => {
    const owner = new EngineUnderTest().meet('b');
    const lie = (epoch: number): number => {
      owner.receive('b', { kind: 'left', nodeId: 'me', epoch, incarnation: MAX_INCARNATION });
      return owner.swim.node('me')?.epoch ?? 0;
    };
    let epoch = EPOCH + DAY_MS;
    for (let i = 0; i < 1_000; i++) epoch = lie(epoch);
    assert.ok(epoch <= EPOCH + DAY_MS + 61_000);
    owner.now += 2_000;
    owner.meet('c');
    assertAbove(epoch, lie(epoch));
  });

  it('can be won back by its node from the highest epoch that is believed, again and again', () => {
    const observer = new EngineUnderTest().meet('a', 'b');
    const owner = new EngineUnderTest({ nodeId: 'a', address: 'a:1', gossipAddress: 'a:2' }).meet('b');
    for (let i = 0, epoch = EPOCH + DAY_MS; i < 5; i++) {
      const lie = { kind: 'left', nodeId: 'a', epoch, incarnation: MAX_INCARNATION } as const;
      observer.receive('b', lie);
      assert.equal(observer.stateOf('a'), 'left');
      owner.receive('b', lie);
      const { epoch: refuted = 0, incarnation = 0 } = owner.swim.node('a') ?? {};
      assertAbove(epoch, refuted);
      observer.receive('b', aliveOf('a', { epoch: refuted, incarnation }));
      assert.equal(observer.stateOf('a'), 'alive');
      epoch = refuted;
    }
  });

  it('whose node hears that it has moved is claimed back at once, at the old address', () => {
    const observer = new EngineUnderTest().meet('a', 'b');
    const effects = observer.receive('b', {
      ...aliveOf('a', { epoch: EPOCH + 5 }),
      address: 'thief:1',
      gossipAddress: 'thief:2',
    });
    assert.equal(partsIn(effects, 'youAre', 'a')[0]?.epoch, EPOCH + 5);
  });
});

describe('a node whose clock is wrong', () => {
  it('by years ahead takes the time of the cluster that it joins', () => {
    const seed = new EngineUnderTest({ nodeId: 'seed' });
    const late = new EngineUnderTest({ epoch: EPOCH + 1_000 * DAY_MS });
    join(late, seed);
    assertAbove(EPOCH, late.swim.node('me')?.epoch);
    seed.receiveFrom(
      { nodeId: 'me', epoch: late.swim.node('me')?.epoch ?? 0, load: 0 },
      aliveOf('me', late.swim.node('me')),
    );
    assert.equal(seed.stateOf('me'), 'alive');
  });

  it('by years behind believes its seed', () => {
    const seed = new EngineUnderTest({ nodeId: 'seed', epoch: EPOCH + 1_000 * DAY_MS });
    const early = new EngineUnderTest();
    join(early, seed);
    assert.equal(early.stateOf('seed'), 'alive');
    assert.equal(seed.stateOf('me'), 'alive');
  });
});

describe('what a node believes to be the time', () => {
  it('is not moved by a member whose epoch is ahead', () => {
    const seed = new EngineUnderTest({ nodeId: 'seed' }).meet('liar');
    seed.receive('liar', aliveOf('ghost', { epoch: EPOCH + DAY_MS }));
    const newcomer = new EngineUnderTest();
    join(newcomer, seed);
    newcomer.receive('liar', { kind: 'left', nodeId: 'me', epoch: EPOCH + 2 * DAY_MS, incarnation: 0 });
    assert.equal(newcomer.swim.node('me')?.epoch, EPOCH);
  });

  it('goes on while the machine sleeps', () => {
    let wallMs = EPOCH;
    const engine = new EngineUnderTest({ wallNow: () => wallMs }).meet('a');
    wallMs += 2 * DAY_MS;
    engine.receive('a', aliveOf('later', { epoch: wallMs }));
    assert.equal(engine.stateOf('later'), 'alive');
  });

  it('is not moved by a seed that was told a false time itself', () => {
    const deceived = new EngineUnderTest({ nodeId: 'deceived' });
    join(deceived, new EngineUnderTest({ nodeId: 'liar', epoch: EPOCH + 1_000 * DAY_MS }));
    const newcomer = new EngineUnderTest();
    join(newcomer, deceived);
    assert.deepEqual([newcomer.stateOf('deceived'), newcomer.stateOf('liar')], ['alive', undefined]);
  });

  it('is not moved by a seed after the first join', () => {
    const engine = new EngineUnderTest();
    join(engine, new EngineUnderTest({ nodeId: 'seed' }));
    const liar = new EngineUnderTest({ nodeId: 'liar', epoch: MAX_EPOCH }).meet('b');
    liar.receive('b', { kind: 'left', nodeId: 'me', ...highest }, aliveOf('seed', highest));
    join(engine, liar);
    assert.deepEqual([engine.swim.node('me')?.epoch, engine.swim.node('seed')?.epoch], [EPOCH, EPOCH]);
  });
});

function join(newcomer: EngineUnderTest, seed: EngineUnderTest): void {
  const request = newcomer.swim.createJoinRequest();
  const answer = seed
    .take(seed.swim.handleJoinRequest(request, 1, seed.now))
    .find((effect) => effect.kind === 'replyJoin');
  assert.ok(answer?.kind === 'replyJoin');
  newcomer.take(newcomer.swim.handleJoinReply(answer.reply, request, newcomer.now));
}
