import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { WorkerHealth } from '../../../../src/pool/routing/worker-health.ts';
import { seededRandom } from '../../../../src/testing/fake-clock.ts';

describe('the health of workers', () => {
  it('ejects a worker with its fifth failure in a row, and not before', () => {
    const health = healthOf(10);
    const counts = [1, 2, 3, 4, 5].map((now) => {
      health.failed('a', { startedAt: now }, now);
      return health.ejected(now).size;
    });
    assert.deepEqual(counts, [0, 0, 0, 0, 1]);
  });

  it('tries a worker again whose probe failed while the others failed too', () => {
    const health = healthOf(2);
    for (let i = 0; i < 5; i++) health.failed('a', { startedAt: 0 }, 0);
    health.begin('a', 5_000);
    for (const nodeId of ['b', 'b', 'a']) health.failed(nodeId, { startedAt: 5_000 }, 5_001);
    health.succeeded('b', 5_002, 5_003);
    assert.deepEqual([...health.ejected(3_600_000)], []);
  });

  for (const [failing, description, least, most] of [
    [1 / 10, 'one of ten calls', 0.9, 1],
    [5 / 6, 'five of six calls', 0, 0.2],
  ] as const) {
    it(`sends a worker that breaks ${description} between ${least * 100} and ${most * 100} % of its share`, () => {
      const health = healthOf(10);
      const random = seededRandom(3);
      let calls = 0;
      for (let now = 0; now < 1_000_000; now += 100) {
        if (health.ejected(now).has('a')) continue;
        calls++;
        health.begin('a', now);
        if (random.next() < failing) health.failed('a', { startedAt: now }, now);
        else health.succeeded('a', now, now);
      }
      const share = calls / 10_000;
      assert.ok(share >= least && share <= most, `${share}`);
    });
  }

  it('lets an ejected worker return with one call at a time, and trusts it when that succeeds', () => {
    const health = healthOf(10);
    eject(health, 'a', 0);
    assert.ok(health.ejected(249).has('a'));
    assert.ok(!health.ejected(250).has('a'), 'half-open');
    health.begin('a', 5_000);
    assert.ok(health.ejected(5_001).has('a'), 'a call tries it');
    health.succeeded('a', 5_000, 5_100);
    health.begin('a', 5_101);
    assert.ok(!health.ejected(5_102).has('a'), 'trusted');
  });

  it('ejects for twice as long when the probe fails, up to a minute', () => {
    const health = healthOf(10);
    eject(health, 'a', 0);
    const lengths: number[] = [];
    for (let now = 0; lengths.length < 10; ) {
      const from = now;
      while (health.ejected(now).has('a')) now += 50;
      lengths.push((now - from) / 1_000);
      health.begin('a', now);
      health.failed('a', { startedAt: now }, now);
    }
    assert.deepEqual(lengths, [0.25, 0.5, 1, 2, 4, 8, 16, 32, 60, 60]);
  });

  it('lets the next call try the worker when the caller gave the first one up', () => {
    const health = healthOf(10);
    eject(health, 'a', 0);
    health.begin('a', 5_000);
    health.endedInconclusively('a', 5_500);
    assert.ok(!health.ejected(5_500).has('a'));
  });

  it('trusts a worker whose stream has not broken for a minute', () => {
    const health = healthOf(10);
    eject(health, 'a', 0);
    health.begin('a', 5_000);
    health.streamed('a', 5_000, 5_000);
    assert.ok(!health.ejected(65_000).has('a'), 'after a minute');
    health.failed('a', { startedAt: 65_000 }, 65_000);
    assert.ok(!health.ejected(65_000).has('a'), 'after one failure');
  });

  it('gives a worker its calls back when a probe lasts far longer than its failures did', () => {
    const health = healthOf(10);
    eject(health, 'a', 0);
    health.begin('a', 250);
    assert.ok(health.ejected(499).has('a'));
    health.begin('a', 500);
    assert.ok(!health.ejected(501).has('a'));
  });

  it('ignores responses to calls from before the ejection', () => {
    const health = healthOf(10);
    eject(health, 'a', 100);
    health.succeeded('a', 50, 200);
    assert.ok(health.ejected(200).has('a'));
  });

  it('ejects nobody while all workers fail, whichever failed first', () => {
    const health = healthOf(8);
    for (let i = 0; i < 8; i++) eject(health, `w${i}`, 0);
    assert.equal(health.ejected(0).size, 0);
  });

  it('ejects at most half of the workers, and never the only one', () => {
    const health = healthOf(1);
    eject(health, 'a', 0);
    assert.equal(health.ejected(0).size, 0);
  });

  it('forgets failures of long ago, and of a process that is gone', () => {
    const health = healthOf(10);
    for (let i = 0; i < 4; i++) health.failed('a', { startedAt: 0 }, 0);
    health.failed('a', { startedAt: 300_000 }, 300_000);
    assert.equal(health.ejected(300_000).size, 0);
    eject(health, 'b', 300_000);
    health.forget('b');
    assert.equal(health.ejected(300_000).size, 0);
  });

  it('ejects a worker with its fifth lost call in a row, however far apart they are', () => {
    const health = healthOf(4);
    const counts = [1, 2, 3, 4, 5].map((hours) => {
      const now = hours * 3_600_000;
      health.ejected(now);
      health.failed('a', { startedAt: now, isLost: true }, now);
      return health.ejected(now).size;
    });
    assert.deepEqual(counts, [0, 0, 0, 0, 1]);
  });

  it('keeps a worker that loses its probe out for two calls of each peer, or as long as it has been out', () => {
    const [withCalls, withoutCalls] = [healthOf(4), healthOf(4)];
    for (const health of [withCalls, withoutCalls]) {
      eject(health, 'a', 0);
      health.begin('a', 600_000);
      health.failed('a', { startedAt: 600_000, isLost: true }, 600_000);
    }
    const counts = [1, 2, 3, 4, 5, 6].map(() => {
      withCalls.begin('b', 700_000);
      return withCalls.ejected(700_000).size;
    });
    assert.deepEqual(counts, [1, 1, 1, 1, 1, 0]);
    assert.equal(withoutCalls.ejected(1_199_999).size, 1);
    assert.equal(withoutCalls.ejected(1_200_000).size, 0);
  });

  it('ejects a worker although idle peers lost calls long ago, if a call has succeeded since', () => {
    const health = healthOf(3);
    for (let i = 0; i < 4; i++)
      for (const nodeId of ['b', 'c']) health.failed(nodeId, { startedAt: 0, isLost: true }, 0);
    health.succeeded('a', 600_000, 600_000);
    eject(health, 'a', 600_001);
    assert.deepEqual([...health.ejected(600_001)], ['a']);
  });

  it('does not add a slow call to errors of long ago', () => {
    const health = healthOf(4);
    for (let i = 0; i < 4; i++) health.failed('a', { startedAt: 0, isLost: true }, 0);
    health.failed('a', { startedAt: 590_000, lateAfterMs: 10_000 }, 600_000);
    assert.equal(health.ejected(600_000).size, 0);
  });

  it('ejects no worker while its peers lose their rare calls too', () => {
    const health = healthOf(4);
    for (let hour = 0; hour < 18; hour++) {
      const now = hour * 3_600_000;
      health.failed('abcd'[hour % 4], { startedAt: now, isLost: true }, now);
      assert.equal(health.ejected(now).size, 0);
    }
  });

  it('keeps a worker ejected although another worker, which cannot be ejected too, has lost calls long ago', () => {
    const health = healthOf(3);
    eject(health, 'a', 0);
    for (let i = 0; i < 5; i++) health.failed('b', { startedAt: 1, isLost: true }, 1);
    assert.equal(health.isOutlier('a', 600_000), true);
  });

  it('avoids a worker that asked for a pause for as long as that, also while all fail', () => {
    const health = healthOf(2, { ejects: false });
    eject(health, 'b', 0);
    health.pause('a', { pauseMs: 1_000 }, 0);
    assert.deepEqual([...health.ejected(999)], ['a']);
    assert.deepEqual([...health.ejected(1_000)], []);
  });
});

describe('an ejected worker that fails a call which only it can take', () => {
  it('is still judged beside the others', () => {
    const health = new WorkerHealth(() => 4);
    for (let i = 0; i < 5; i++) health.failed('a', { startedAt: 0 }, 0);
    health.failed('a', { startedAt: 1, peers: new Set(['a']) }, 1);
    for (const nodeId of ['b', 'c', 'd', 'b', 'c', 'd']) health.failed(nodeId, { startedAt: 2 }, 2);
    assert.equal(health.ejected(3).size, 0);
  });
});

describe('a worker that has stood in for an ejected one', () => {
  for (const { failure, lateAfterMs, afterMs, isEjected } of [
    { failure: 'late calls just after the other has returned', lateAfterMs: 400, afterMs: 1_100, isEjected: false },
    { failure: 'late calls when it has had time to catch up', lateAfterMs: 400, afterMs: 1_300, isEjected: true },
    { failure: 'errors just after the other has returned', lateAfterMs: undefined, afterMs: 1, isEjected: true },
  ])
    it(`is ${isEjected ? 'ejected' : 'not ejected'} for ${failure}`, () => {
      const health = healthOf(4);
      eject(health, 'a', 0);
      health.begin('a', 1_000);
      health.succeeded('a', 1_000, 1_000);
      const now = 1_000 + afterMs;
      for (let i = 0; i < 5; i++) health.failed('b', { startedAt: now - (lateAfterMs ?? 0), lateAfterMs }, now);
      assert.equal(health.ejected(now).has('b'), isEjected);
    });
});

describe('a worker that is ejected for long', () => {
  for (const { what, timeouts, ejectedMs } of [
    { what: 'is tried after a second when calls time out at the others', timeouts: 3, ejectedMs: 1_000 },
    { what: 'stays ejected when a single call times out', timeouts: 1, ejectedMs: 8_000 },
  ])
    it(what, () => {
      const health = healthOf(4);
      eject(health, 'a', 0);
      let now = 0;
      for (const waitMs of [250, 500, 1_000, 2_000, 4_000]) {
        now += waitMs;
        health.begin('a', now);
        health.failed('a', { startedAt: now }, now);
      }
      for (let i = 0; i < timeouts; i++) health.timedOut(now + 100);
      assert.ok(health.ejected(now + ejectedMs - 1).has('a'), 'still ejected');
      assert.ok(!health.ejected(now + ejectedMs).has('a'), 'half-open');
    });
});

function healthOf(workers: number, options?: { ejects: boolean }): WorkerHealth {
  return new WorkerHealth(() => workers, options);
}

function eject(health: WorkerHealth, nodeId: string, now: number): void {
  for (let i = 0; i < 5; i++) health.failed(nodeId, { startedAt: now }, now);
}
