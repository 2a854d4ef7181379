import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import type { ErrorCode } from '../../../../src/base/errors/codes.ts';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { CallMeter, Durations } from '../../../../src/rpc/meters/call-meter.ts';
import { FakeClock } from '../../../../src/testing.ts';

const EXACT_MS = [
  0.01, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 75, 100, 250, 500, 750, 1_000, 2_500, 5_000, 7_500, 10_000, 16_000,
  63_000, 75_000, 100_000, 400_000, 600_000,
];

describe('a histogram of durations', () => {
  it('counts exactly up to the bounds that are exported', () => {
    const duration = fc.oneof(fc.constantFrom(...EXACT_MS), fc.double({ min: 0, max: 5_000_000, noNaN: true }));
    fc.assert(
      fc.property(fc.array(duration), (samples) => {
        const durations = new Durations();
        for (const ms of samples) durations.record(ms);
        for (const bound of EXACT_MS)
          assert.equal(durations.countUpTo(bound), samples.filter((ms) => ms <= bound).length, `${bound}`);
        assert.equal(durations.countUpTo(Number.POSITIVE_INFINITY), samples.length);
      }),
    );
  });
});

describe('a meter', () => {
  it('counts an error with a made-up code as UNKNOWN, as its caller sees it', () => {
    const meter = new CallMeter().to().of('A.b');
    for (const code of ['TEAPOT', 'OK', 'constructor']) meter.end(1, new RpcError(code as ErrorCode, 'failed'));
    assert.equal(meter.outcomes().get('UNKNOWN')?.count, 3);
  });

  it('is on until all that turned it on have let go', () => {
    const meter = new CallMeter();
    const [first, second] = [meter.turnOn(), meter.turnOn()];
    first();
    first();
    assert.equal(meter.isOn, true);
    second();
    assert.equal(meter.isOn, false);
  });

  it('can be on for as long as something asks', () => {
    const clock = new FakeClock();
    const meter = new CallMeter();
    for (let i = 0; i < 3; i++) {
      meter.turnOnFor(60_000, clock);
      clock.advance(50_000);
      assert.equal(meter.isOn, true);
    }
    clock.advance(10_000);
    assert.equal(meter.isOn, false);
    meter.turnOnFor(60_000, clock);
    assert.equal(meter.isOn, true);
  });

  it('counts names above its limit together', () => {
    const meter = new CallMeter();
    for (let i = 0; i < 2_000; i++) meter.to().of(`Method.${i}`).begin();
    const entries = meter.entries();
    assert.equal(entries.length, 1_001);
    assert.deepEqual(entries.at(-1)?.method, '_OTHER');
    assert.equal(entries.at(-1)?.meter.active, 1_000);
  });
});
