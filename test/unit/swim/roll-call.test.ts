import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { EngineUnderTest, EPOCH, partsIn, recordOf } from './engine-under-test.ts';

describe('a node whose members are mostly silent', () => {
  it('finds them failed within 90 s of an expulsion, though it once got datagrams under their names', () => {
    const engine = new EngineUnderTest().meet('real', ...GHOSTS);
    engine.take(engine.swim.setExpelled('liar', true, 0));
    passWithAnswers(engine, 90_000);
    assert.equal(engine.swim.stats().failed, GHOSTS.length);
    assert.deepEqual(engine.told('real'), ['nodeJoined']);
  });

  for (const [maxMembers, isFull] of [
    [252, true],
    [1_000, false],
  ] as const)
    it(`without an expulsion ${isFull ? 'finds them failed if they fill the cluster' : 'leaves them to probes, as in a partition'}`, () => {
      const engine = new EngineUnderTest({ tuning: { maxMembers } }).meet('real', ...GHOSTS);
      passWithAnswers(engine, 90_000);
      assert.equal(engine.swim.stats().failed === GHOSTS.length, isFull);
    });

  it('accuses only those that it probes while it hears no member at all', () => {
    const engine = new EngineUnderTest().meet(...GHOSTS);
    engine.take(engine.swim.setExpelled('liar', true, 0));
    engine.pass(90_000);
    const { suspicionsRaised, probesFailed } = engine.swim.stats().counters;
    assert.ok(suspicionsRaised <= probesFailed);
  });
});

describe('a seed of a full cluster', () => {
  for (const [silentMs, outcome] of [
    [1_000, 'refused'],
    [60_000, 'accepted'],
  ] as const)
    it(`has ${outcome} a newcomer when a suspect was silent for ${silentMs} ms`, () => {
      const engine = new EngineUnderTest({ tuning: { maxMembers: 3 } }).meet('real', 'ghost');
      engine.now = silentMs;
      engine.receive('real', { kind: 'suspect', nodeId: 'ghost', epoch: EPOCH, incarnation: 0, from: 'real' });
      const request = { clusterName: 'default', minVersion: 1, maxVersion: 1, self: recordOf('new') };
      const effects = engine.swim.handleJoinRequest(request, 1, engine.now);
      assert.equal(effects.find((effect) => effect.kind === 'replyJoin')?.reply.kind, outcome);
      const { alive, suspect } = engine.swim.stats();
      assert.equal(alive + suspect, 3);
    });
});

/** Only the member `real` answers pings. */
function passWithAnswers(engine: EngineUnderTest, untilMs: number): void {
  while (engine.now < untilMs) {
    const seen = engine.effects.length;
    engine.pass(100);
    for (const { sequence } of partsIn(engine.effects.slice(seen), 'ping', 'real')) engine.receive('real', { kind: 'ack', sequence });
  }
}

const GHOSTS = Array.from({ length: 250 }, (_, i) => `ghost-${i}`);
