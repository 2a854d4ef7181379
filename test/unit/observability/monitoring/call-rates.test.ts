import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { rateRows } from '../../../../src/cli/operator/cluster-text.ts';
import { tableLines } from '../../../../src/cli/terminal/screen.ts';
import type { CallReport, MethodReport } from '../../../../src/cluster/admin/admin-protocol.ts';
import { ratesBetween } from '../../../../src/observability/monitoring/call-rates.ts';

describe('the calls between two reports', () => {
  const before = report(0, [{ name: 'A.b', active: 0, failed: 5, durations: [{ upToMs: 1_000, count: 50 }] }]);
  const durations = [
    { upToMs: 1, count: 150 },
    { upToMs: 5, count: 46 },
    { upToMs: 1_000, count: 50 },
    // Failed calls have buckets of their own.
    { upToMs: 20, count: 4 },
  ];
  const rates = ratesBetween(
    before,
    report(2_000, [
      { name: 'A.b', active: 3, failed: 9, durations },
      { name: 'A.idle', active: 0, failed: 0, durations: [] },
    ]),
  );

  it('leave out what was before, and methods without calls', () => {
    const expected = {
      method: 'A.b',
      nodeId: 'n1',
      callsPerSecond: 100,
      failedShare: 0.02,
      p50Ms: 1,
      p99Ms: 20,
      inFlight: 3,
    };
    assert.deepEqual(rates, [expected]);
  });

  it('take the mean time of their bucket, not its bound', () => {
    const counted = (atMs: number, count: number, sumMs: number): CallReport =>
      report(atMs, [{ name: 'A.b', active: 0, failed: 0, durations: [{ upToMs: 1_000, count, sumMs }] }]);
    assert.equal(ratesBetween(counted(0, 1, 990), counted(1_000, 3, 2_590))[0]?.p99Ms, 800);
  });

  it('are shown by method, the busiest node first', () => {
    const [rate] = rates;
    assert.ok(rate);
    assert.deepEqual(tableLines(rateRows([{ ...rate, nodeId: 'n2', callsPerSecond: 1 }, rate])), [
      'METHOD   NODE   CALLS/S   FAILED    P50     P99   IN FLIGHT',
      'A.b      n1       100.0    2.0 %   1 ms   20 ms           3',
      'A.b      n2         1.0    2.0 %   1 ms   20 ms           3',
    ]);
  });
});

function report(atMs: number, methods: readonly MethodReport[]): CallReport {
  const process = { pid: 1, uptimeMs: atMs, busyMs: 0, memoryBytes: 0, connections: 0, nodeVersion: 'v20' };
  return { nodeId: 'n1', atMs, methods, made: [], process };
}
