import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { SwimEffect } from '../../../src/swim/effects.ts';
import { aliveOf, EngineUnderTest, EPOCH, recordOf } from './engine-under-test.ts';

describe('a node of an honest cluster', () => {
  for (const [others, pings] of [
    [255, 0],
    [1_000, 24],
  ] as const)
    it(`asks ${pings} of ${others} others for their certificates, and takes them all`, () => {
      const engine = new EngineUnderTest();
      tell(engine, 'real-0', names('real', others));
      pass(engine, 100);
      assert.equal(count(engine, 'real'), others);
      assert.equal(pingsOf(engine).length, pings);
    });

  it('asks for no certificate while all nodes share one', () => {
    let isShared = true;
    const engine = new EngineUnderTest({ hasSharedIdentity: () => isShared });
    tell(engine, 'real-0', names('real', 1_000));
    pass(engine, 100);
    assert.deepEqual([count(engine, 'real'), pingsOf(engine).length], [1_000, 0]);
    isShared = false;
    tell(engine, 'real-0', names('ghost', 1_000));
    assert.equal(count(engine, 'ghost'), 64);
  });

  it('takes all others though it cannot reach every twentieth', () => {
    const engine = new EngineUnderTest();
    tell(engine, 'real-1', names('real', 1_000));
    pass(engine, 1_000, (nodeId) => (Number(nodeId.slice(5)) % 20 === 0 ? undefined : nodeId));
    assert.equal(count(engine, 'real'), 1_000);
  });

  it('exchanges views for the news that found no place', () => {
    const engine = new EngineUnderTest().meet(...names('real', 400));
    pass(engine, 100);
    assert.ok(
      engine.effects.some((effect) => effect.kind === 'requestSync' && effect.nodeId !== 'real-399'),
      'no exchange',
    );
  });
});

describe('a node that is told of made-up nodes without end', () => {
  const ways: Record<string, (engine: EngineUnderTest, ghosts: readonly string[]) => void> = {
    'in datagrams under their own names': (engine, ghosts) => engine.meet(...ghosts),
    'in answers to exchanges': (engine, ghosts) => tell(engine, 'real-0', ghosts),
    'as suspects that had left': (engine, ghosts) => {
      for (const nodeId of ghosts) {
        const left = { kind: 'left', nodeId, epoch: EPOCH, incarnation: 0 } as const;
        engine.receive('real-0', left, { ...left, kind: 'suspect', incarnation: 1, from: 'real-0' });
      }
    },
  };
  for (const [way, makeUp] of Object.entries(ways))
    it(`takes 320 nodes at most ${way}`, () => {
      const engine = new EngineUnderTest().meet(...names('real', 5));
      for (let round = 0; round < 10; round++) {
        makeUp(engine, names(`ghost${round}`, 100));
        // The liar answers for them, but has only its own certificate.
        pass(engine, 2_000, (nodeId) => (nodeId.startsWith('real') ? nodeId : 'real-0'));
      }
      const size = engine.swim.createSyncRequest().digest?.filter(({ state }) => state !== 'left').length ?? 0;
      assert.ok(size >= 256 && size <= 320, `${size} nodes`);
    });

  it('gives them no places of real nodes that are said to have left', () => {
    const engine = new EngineUnderTest();
    tell(engine, 'real-0', names('real', 1_000));
    pass(engine, 100);
    for (const nodeId of names('real', 700).slice(1))
      engine.receive('real-0', { kind: 'left', nodeId, epoch: EPOCH, incarnation: 0 }, aliveOf(`ghost-${nodeId}`));
    assert.ok(count(engine, 'ghost') < 320, `${count(engine, 'ghost')} got in`);
  });

  it('takes a newcomer that another member knows, whatever the liar lists', () => {
    const engine = flooded();
    tell(engine, 'real-1', ['real-new', ...names('ghost-elsewhere', 300)]);
    for (let round = 0; round < 5; round++) tell(engine, 'real-0', names(`ghost${round}`, 1_000));
    pass(engine, 2_000);
    assert.equal(engine.stateOf('real-new'), 'alive');
  });

  it('takes a node that has shown its certificate in the last minute', () => {
    const engine = flooded();
    engine.swim.notePinged('early', engine.now);
    engine.now += 60_000;
    engine.swim.notePinged('late', engine.now);
    engine.meet('early', 'late');
    assert.deepEqual([engine.stateOf('early'), engine.stateOf('late')], [undefined, 'alive']);
  });

  it('lists first the nodes whose certificates it saw last', () => {
    const engine = flooded();
    engine.swim.handleJoinRequest({ clusterName: 'default', minVersion: 1, maxVersion: 1, self: recordOf('new') }, 1, engine.now);
    const { reply } = engine.swim.handleSyncRequest(new EngineUnderTest({ nodeId: 'asker' }).swim.createSyncRequest(), engine.now);
    assert.equal(reply?.records[0]?.nodeId, 'new');
  });

  it('saves no places to add to a small view', () => {
    const engine = new EngineUnderTest();
    tell(engine, 'real-0', names('real', 300));
    pass(engine, 100);
    for (const nodeId of names('real', 300).slice(1)) engine.receive('real-0', { kind: 'left', nodeId, epoch: EPOCH, incarnation: 0 });
    tell(engine, 'real-0', names('ghost', 1_000));
    assert.ok(count(engine, 'ghost') < 320, `${count(engine, 'ghost')} got in`);
  });

  it('asks less often when no node has got in for long', () => {
    const engine = flooded();
    pass(engine, 130_000);
    const before = pingsOf(engine).length;
    pass(engine, 32_000);
    assert.ok(pingsOf(engine).length - before <= 40, `${pingsOf(engine).length - before} pings`);
  });

  it('takes a waiting newcomer also when its rounds are slow', () => {
    const engine = new EngineUnderTest({ tuning: { probeIntervalMs: 20_000 } }).meet(...names('real', 5), ...names('ghost', 400));
    pass(engine, 100);
    tell(engine, 'real-1', ['real-new']);
    pass(engine, 45_000);
    assert.equal(engine.stateOf('real-new'), 'alive');
  });

  it('goes on with samples until it has places again, once all members answer', () => {
    const engine = flooded();
    pass(engine, 5_000, (nodeId) => nodeId);
    engine.meet('new');
    assert.equal(engine.stateOf('new'), 'alive');
  });

  it('sends at most 8 pings a second for them', () => {
    const engine = flooded();
    const before = pingsOf(engine).length;
    for (let round = 0; round < 100; round++) {
      tell(engine, 'real-0', names(`ghost${round}`, 100));
      pass(engine, 100);
    }
    assert.ok(pingsOf(engine).length - before <= 80, `${pingsOf(engine).length - before} pings`);
  });
});

/** An engine whose samples have failed. */
function flooded(): EngineUnderTest {
  const engine = new EngineUnderTest().meet(...names('real', 5), ...names('ghost', 400));
  pass(engine, 100);
  return engine;
}

function names(prefix: string, length: number): string[] {
  return Array.from({ length }, (_, i) => `${prefix}-${i}`);
}

function tell(engine: EngineUnderTest, sender: string, nodeIds: readonly string[]): void {
  const reply = { sender: recordOf(sender), records: nodeIds.map((nodeId) => recordOf(nodeId)), wanted: [], hasMore: false };
  engine.take(engine.swim.handleSyncReply(reply, engine.now).effects);
}

/** `answer` returns the name under which a node answers a reliable ping. By default only real nodes answer. */
function pass(engine: EngineUnderTest, forMs: number, answer = (nodeId: string) => (nodeId.startsWith('real') ? nodeId : undefined)): void {
  for (let passedMs = 0; passedMs < forMs; passedMs += 20) {
    let next = engine.effects.length;
    engine.pass(20, 'vetting');
    for (; next < engine.effects.length; next++) {
      const effect = engine.effects[next];
      if (effect?.kind !== 'sendReliablePing') continue;
      const nodeId = answer(effect.nodeId);
      const result = nodeId === undefined ? ({ kind: 'failed' } as const) : ({ kind: 'answered', ...recordOf(nodeId) } as const);
      engine.take(engine.swim.handleReliablePingResult(effect.token, result, engine.now));
    }
  }
}

function pingsOf(engine: EngineUnderTest): readonly SwimEffect[] {
  return engine.effects.filter(({ kind }) => kind === 'sendReliablePing');
}

function count(engine: EngineUnderTest, prefix: string): number {
  return engine.swim.nodes().filter(({ nodeId, state }) => nodeId.startsWith(prefix) && state === 'alive').length;
}
