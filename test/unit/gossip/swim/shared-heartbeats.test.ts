import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { EngineUnderTest, EPOCH, partsIn } from './engine-under-test.ts';

/** Lets `peer` ping the engine `me` after each of these pauses, and acknowledges the engine's pings. Returns their number. */
function receivePings(engine, peer, pausesMs) {
  let sentCount = 0;
  for (const [sequence, pauseMs] of pausesMs.entries()) {
    engine.effects.length = 0;
    engine.pass(pauseMs, 'heartbeat', 'phiCheck');
    for (const ping of partsIn(engine.effects, 'ping', peer)) {
      engine.receive(peer, { kind: 'ack', sequence: ping.sequence });
      sentCount++;
    }
    engine.receive(peer, { kind: 'ping', sequence, targetId: 'me', targetEpoch: EPOCH });
  }
  return sentCount;
}

function afterPings(peer, pausesMs) {
  const engine = new EngineUnderTest().meet(peer);
  receivePings(engine, peer, pausesMs);
  return engine;
}

const everySecond = Array(20).fill(1_000);

describe('two nodes that watch each other', () => {
  it('share the heartbeats of the node with the lower id', () => {
    const sentCounts = ['a', 'z'].map((peer) => receivePings(afterPings(peer, everySecond), peer, everySecond));
    assert.deepEqual(sentCounts, [0, 20]);
  });

  it('go on sharing although probes arrive between the heartbeats', () => {
    assert.equal(receivePings(afterPings('a', everySecond), 'a', Array(10).fill([300, 700]).flat()), 0);
  });

  it('both send heartbeats if the pings of the node with the lower id are rarer, as when it only probes', () => {
    const pausesMs = Array(10).fill(2_000);
    assert.equal(receivePings(afterPings('a', pausesMs), 'a', pausesMs), 20);
  });

  it('probe a silent peer equally soon, whichever of them has sent the heartbeats', () => {
    const [shared, own] = ['a', 'z'].map((peer) => {
      const engine = afterPings(peer, everySecond);
      const silentSince = engine.now;
      while (!engine.effects.some(({ kind }) => kind === 'sendReliablePing') && engine.now < silentSince + 10_000)
        engine.pass(10, 'heartbeat', 'phiCheck');
      return engine.now - silentSince;
    });
    assert.ok(shared < 3_000 && Math.abs(shared - own) <= 100, `${shared} and ${own} ms`);
  });
});
