import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { BenchResult, readLimits, statisticsLines } from '../../../../src/cli/calls/bench-result.ts';

describe('the statistics of a benchmark', () => {
  const result = new BenchResult();
  for (let ms = 1; ms <= 1_000; ms++)
    result.record(ms, ms % 100 === 0 ? new RpcError('NOT_FOUND', `number ${ms}`) : undefined);
  const statistics = result.statistics(2);

  it('have percentiles exact to 1 %', () => {
    const { p50Ms, p90Ms, p99Ms, p999Ms } = statistics;
    for (const [actual, expected] of [
      [p50Ms, 500],
      [p90Ms, 900],
      [p99Ms, 990],
      [p999Ms, 999],
    ] as const)
      assert.ok(Math.abs(actual / expected - 1) <= 0.01, `${actual} ${expected}`);
  });

  it('are shown with the first error of each code', () => {
    assert.deepEqual(statisticsLines(statistics), [
      'calls     1000 (500 a second)',
      'failed    1 %',
      'p50       501 ms',
      'p90       901 ms',
      'p99       996 ms',
      'p99.9     1.00 s',
      'slowest   1.00 s',
      '10 NOT_FOUND, the first: number 100',
    ]);
  });

  it('are compared with limits', () => {
    assert.deepEqual(readLimits('p50>1s, failed>0.5%,rate<400,slowest<2s')(statistics), [
      'failed>0.5%: it was 1 %',
      'slowest<2s: it was 1.00 s',
    ]);
  });

  for (const text of ['', 'p99', 'p99>50', 'p98>50ms', 'failed>1', 'rate<5ms', 'constructor>1'])
    it(`refuse the limit ${JSON.stringify(text)}`, () =>
      assert.throws(() => readLimits(text), { code: 'INVALID_ARGUMENT' }));

  it('are zero without calls', () => {
    assert.deepEqual(new BenchResult().statistics(1), {
      ...{ calls: 0, callsPerSecond: 0, failedShare: 0, p50Ms: 0, p90Ms: 0, p99Ms: 0, p999Ms: 0, slowestMs: 0 },
      outcomes: [],
    });
  });
});
