import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { CallTimes } from '../../../../src/pool/routing/call-times.ts';
import { type MethodStats, MethodStatsTable } from '../../../../src/pool/routing/method-stats.ts';
import { WorkerHealth } from '../../../../src/pool/routing/worker-health.ts';
import { seededRandom } from '../../../../src/testing/fake-clock.ts';

describe('the history of a method', () => {
  it('no longer takes it for missing at a worker that was asked again and is slow with it', () => {
    const history = historyOf();
    history.recordMissing('a', 0);
    history.begin('a', 6_000);
    assert.equal(history.missing(6_000).has('a'), true);
    history.failed('a', { startedAt: 6_000, lateAfterMs: 100, peers: undefined }, 6_100);
    history.recordAccepted('a');
    assert.equal(history.missing(6_400).has('a'), false);
  });

  it('knows after 20 calls when one is overdue', () => {
    const history = new CallTimes();
    for (let i = 0; i < 19; i++) history.recordResponse(100);
    assert.equal(history.overdueMs, Number.POSITIVE_INFINITY);
    history.recordResponse(100);
    assert.ok(history.overdueMs >= 300 && history.overdueMs <= 500, `${history.overdueMs}`);
  });

  for (const [name, share] of [
    ['steady', 0],
    ['slow for one call in five', 0.2],
  ] as const) {
    it(`finds few calls overdue when times vary and are ${name}`, () => {
      const history = new CallTimes();
      const random = seededRandom(7);
      let overdue = 0;
      let usual = 0;
      for (let i = 0; i < 20_000; i++) {
        const isSlow = random.next() < share;
        const ms = -Math.log(1 - random.next()) * (isSlow ? 20_000 : 200);
        if (!isSlow && i > 1_000) {
          usual++;
          if (ms > history.overdueMs) overdue++;
        }
        history.recordResponse(ms);
      }
      assert.ok(overdue / usual < 0.02, `${overdue} of ${usual}`);
      assert.ok(history.overdueMs < 5_000, `${history.overdueMs}`);
    });
  }

  it('knows when a call is later than 19 of 20', () => {
    const history = new CallTimes();
    const random = seededRandom(5);
    let late = 0;
    for (let i = 0; i < 20_000; i++) {
      const ms = -Math.log(1 - random.next()) * 200;
      if (ms > history.lateMs) late++;
      history.recordResponse(ms);
    }
    assert.ok(late > 800 && late < 1_200, `${late} of 20,000`);
  });

  it('allows one overdue call for each timely response, up to ten and the calls in flight', () => {
    const history = new CallTimes();
    const countAllowance = (): number => Array.from({ length: 100 }).filter(() => history.tryUseAllowance('a')).length;
    for (const [answers, inFlight, allowance] of [
      [0, 0, 10],
      [3, 0, 3],
      [90, 0, 10],
      [90, 40, 50],
    ] as const) {
      for (let i = 0; i < answers; i++) history.recordWorkerResponse('a', 5, inFlight);
      assert.equal(countAllowance(), allowance);
    }
  });

  it('judges whether a call hangs by the latest responses of other workers', () => {
    const history = new CallTimes();
    history.recordWorkerResponse('a', 100, 0);
    history.recordWorkerResponse('b', 900, 0);
    assert.deepEqual([Math.round(history.hangingMs('a')), Math.round(history.hangingMs('b'))], [1_800, 200]);
    for (let i = 0; i < 5_000; i++) history.recordWorkerResponse('b', 100, 0);
    assert.equal(Math.round(history.hangingMs('a')), 200);
  });

  it('remembers for 5 s which workers do not have the method', () => {
    const history = historyOf();
    history.recordMissing('a', 0);
    assert.ok(history.missing(4_999).has('a'));
    assert.equal(history.missing(5_000).size, 0);
  });
});

describe('the histories of several methods', () => {
  it('keep a worker that fails one method for the others', () => {
    const histories = new MethodStatsTable(() => new WorkerHealth(() => 10));
    for (let now = 0; now < 100; now++) {
      histories.of({ name: 'bad' }).failed('a', { startedAt: now }, now);
      if (now % 10 === 0) histories.of({ name: 'good' }).succeeded('a', now, now);
    }
    assert.deepEqual(
      ['bad', 'good'].map((name) => isEjected(histories, name)),
      [true, false],
    );
  });

  it('eject a worker for all methods when several fail', () => {
    const histories = new MethodStatsTable(() => new WorkerHealth(() => 10));
    for (let i = 0; i < 5; i++) histories.of({ name: `bad${i}` }).failed('a', { startedAt: 0 }, 0);
    assert.ok(isEjected(histories, 'another'));
    histories.forget('a');
    assert.ok(!isEjected(histories, 'another'));
  });
});

function historyOf(): MethodStats {
  return new MethodStatsTable(() => new WorkerHealth(() => 10)).of({ name: 'any' });
}

function isEjected(histories: MethodStatsTable, name: string): boolean {
  return histories
    .of({ name })
    .ejected(100)
    .some((nodeIds) => nodeIds.has('a'));
}
