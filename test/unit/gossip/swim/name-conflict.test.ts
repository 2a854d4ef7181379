import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { EngineUnderTest, EPOCH, eventsIn, partsIn, recordOf } from './engine-under-test.ts';

const newcomer = recordOf('a', { epoch: EPOCH + 7, address: 'elsewhere:1', gossipAddress: 'elsewhere:2' });
const conflict = {
  kind: 'nameConflict',
  nodeId: 'a',
  ownerAddress: 'a:1',
  rivalAddress: 'elsewhere:1',
  hasStopped: false,
} as const;

describe('two live processes with one name', () => {
  test('are reported by the seed, which tells the owner too', () => {
    const seed = new EngineUnderTest().meet('a', 'b');
    const [ping] = partsIn(ask(seed), 'ping', 'a');
    const effects = seed.swim.handleReliablePingResult(
      ping?.sequence ?? 0,
      { kind: 'answered', ...recordOf('a') },
      seed.now,
    );
    assert.deepEqual(conflictsIn(effects), [conflict]);
    assert.deepEqual(partsIn(effects, 'rival', 'a'), [{ kind: 'rival', nodeId: 'a', address: 'elsewhere:1' }]);
  });

  test('are reported by the owner that hears of it, at most once a second', () => {
    const owner = new EngineUnderTest().meet('seed');
    const own = { ...conflict, nodeId: 'me', ownerAddress: 'me:1' };
    assert.deepEqual(conflictsIn(owner.receive('seed', { kind: 'rival', nodeId: 'me', address: 'elsewhere:1' })), [
      own,
    ]);
    assert.deepEqual(conflictsIn(owner.receive('seed', { kind: 'rival', nodeId: 'me', address: 'elsewhere:1' })), []);
    owner.pass(1000, 'gossip');
    assert.deepEqual(conflictsIn(owner.receive('seed', { kind: 'rival', nodeId: 'me', address: 'other:1' })), [
      { ...own, rivalAddress: 'other:1' },
    ]);
    assert.equal(owner.stateOf('me'), 'alive');
  });

  test('are reported by the owner that the duplicate node asks to join, and once by the duplicate node', () => {
    const owner = new EngineUnderTest();
    const request = { clusterName: 'default', minVersion: 1, maxVersion: 1, self: { ...newcomer, nodeId: 'me' } };
    const effects = owner.take(owner.swim.handleJoinRequest(request, 7, 0));
    const own = { ...conflict, nodeId: 'me', ownerAddress: 'me:1' };
    assert.deepEqual(conflictsIn(effects), [own]);
    const answer = effects.find((effect) => effect.kind === 'replyJoin');
    assert.ok(answer?.kind === 'replyJoin' && answer.reply.kind === 'refused');
    assert.match(answer.reply.message, /answers at me:1: give the node at elsewhere:1 another nodeId/);
    const rival = new EngineUnderTest({ address: 'elsewhere:1', gossipAddress: 'elsewhere:2' });
    assert.deepEqual(conflictsIn(rival.swim.handleJoinReply(answer.reply, request, 0)), [own]);
    assert.deepEqual(conflictsIn(rival.swim.handleJoinReply(answer.reply, request, 1)), []);
  });

  test('are reported by the one that gives up and by the one that it asked', () => {
    const older = new EngineUnderTest().meet('b');
    const younger = new EngineUnderTest({
      epoch: EPOCH + 7,
      address: 'elsewhere:1',
      gossipAddress: 'elsewhere:2',
    }).meet('b');
    const asked = older.receive('b', { kind: 'alive', ...newcomer, nodeId: 'me' });
    const question = partsIn(asked, 'ping').find((part) => part.targetEpoch === EPOCH + 7);
    assert.ok(question);
    const header = { nodeId: 'me', epoch: EPOCH, load: 0 };
    const heard = younger.receiveAt('me:2', header, question, { kind: 'alive', ...recordOf('me') });
    const own = { ...conflict, nodeId: 'me', ownerAddress: 'elsewhere:1', rivalAddress: 'me:1' };
    assert.deepEqual(conflictsIn(heard), [own]);
    // Anyone who has the gossip key could send this.
    const forged = older.receiveAt(
      'elsewhere:2',
      { ...header, epoch: EPOCH + 7 },
      { kind: 'ack', sequence: question.sequence },
    );
    assert.deepEqual(conflictsIn(forged), []);
    const answer = { kind: 'answered', nodeId: 'me', epoch: EPOCH + 7, incarnation: 0 } as const;
    const end = older.swim.handleReliablePingResult(question.sequence, answer, older.now);
    assert.deepEqual(conflictsIn(end), [{ ...own, hasStopped: true }]);
    assert.deepEqual(conflictsIn(older.receive('b', { kind: 'rival', nodeId: 'me', address: 'elsewhere:1' })), []);
  });

  for (const when of ['before', 'after'])
    test(`do not keep the one that gives up ${when} it begins to leave from finishing`, () => {
      const engine = new EngineUnderTest().meet('b');
      const [question] = partsIn(engine.receive('b', { kind: 'alive', ...newcomer, nodeId: 'me' }), 'ping');
      const answer = { kind: 'answered', nodeId: 'me', epoch: EPOCH + 7, incarnation: 0 } as const;
      const giveUp = () => engine.swim.handleReliablePingResult(question?.sequence ?? 0, answer, engine.now);
      const leave = () => engine.swim.leave(engine.now);
      const effects = when === 'before' ? [...giveUp(), ...leave()] : [...leave(), ...giveUp()];
      assert.equal(conflictsIn(effects).length, 1);
      assert.equal(effects.filter(({ kind }) => kind === 'leaveFinished').length, 1);
    });

  test('are asked for once, however many wait for the response, and all of them get it', () => {
    const seed = new EngineUnderTest().meet('a', 'b');
    const [ping] = partsIn(ask(seed), 'ping', 'a');
    const again = ask(seed);
    assert.deepEqual(partsIn(again, 'ping'), []);
    assert.deepEqual(reliablePingsIn(again), []);
    const effects = seed.swim.handleReliablePingResult(
      ping?.sequence ?? 0,
      { kind: 'answered', ...recordOf('a') },
      seed.now,
    );
    const answers = effects
      .filter((effect) => effect.kind === 'replyJoin')
      .map((effect) => effect.kind === 'replyJoin' && effect.reply.kind);
    assert.deepEqual(answers, ['refused', 'refused']);
  });

  test('that are made up cause at most four questions at a time, and the next when those are over', () => {
    const engine = new EngineUnderTest().meet('b');
    const claim = (i: number) => ({ kind: 'alive', ...newcomer, nodeId: 'me', epoch: EPOCH + i }) as const;
    const effects = Array.from({ length: 50 }, (_, i) => engine.receive('b', claim(i + 1))).flat();
    assert.equal(partsIn(effects, 'ping').length, 4);
    assert.equal(reliablePingsIn(effects).length, 4);
    assert.equal(engine.swim.stats().counters.dropped.overloaded, 46);
    engine.pass(10_000, 'nameCheck');
    assert.equal(reliablePingsIn(engine.receive('b', claim(10_000))).length, 1);
  });

  test('are not reported if an earlier instance of this very node is only heard late', () => {
    const engine = new EngineUnderTest({ epoch: EPOCH + 7 }).meet('b');
    const header = { nodeId: 'me', epoch: EPOCH, load: 0 };
    const late = { kind: 'ping', sequence: 1, targetId: 'me', targetEpoch: EPOCH } as const;
    assert.deepEqual(
      conflictsIn(engine.receiveAt('old:2', header, late, { kind: 'alive', ...recordOf('me', { address: 'old:1' }) })),
      [],
    );
    assert.deepEqual(conflictsIn(engine.receive('b', { kind: 'rival', nodeId: 'me', address: 'me:1' })), []);
  });
});

function ask(seed: EngineUnderTest): ReturnType<EngineUnderTest['take']> {
  return seed.take(
    seed.swim.handleJoinRequest({ clusterName: 'default', minVersion: 1, maxVersion: 1, self: newcomer }, 7, seed.now),
  );
}

function reliablePingsIn(effects: Parameters<typeof eventsIn>[0]): unknown[] {
  return effects.filter((effect) => effect.kind === 'sendReliablePing');
}

function conflictsIn(effects: Parameters<typeof eventsIn>[0]): unknown[] {
  return eventsIn(effects).filter((event) => event.kind === 'nameConflict');
}
