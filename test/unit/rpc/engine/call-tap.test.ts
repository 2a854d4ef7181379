import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { CallTap, type TappedCall } from '../../../../src/rpc/meters/call-tap.ts';
import { FakeClock } from '../../../../src/testing/fake-clock.ts';

const ALL = { position: 0, method: '', failedOnly: false };
const CALL: TappedCall = { atMs: 0, method: 'Shop.buy', from: 'app:1', code: 'OK', ms: 1 };

function tapWith(calls: readonly TappedCall[]): { readonly tap: CallTap; readonly clock: FakeClock } {
  const [tap, clock] = [new CallTap(), new FakeClock()];
  tap.read(ALL, clock);
  for (const call of calls) tap.record(call);
  return { tap, clock };
}

describe('a tap', () => {
  it('returns the calls from a position on, and none to a new reader', () => {
    const { tap, clock } = tapWith([CALL, { ...CALL, ms: 2 }]);
    assert.deepEqual(tap.read({ ...ALL, position: 1 }, clock), { calls: [{ ...CALL, ms: 2 }], skipped: 0, next: 2 });
    assert.deepEqual(tap.read({ ...ALL, position: -1 }, clock), { calls: [], skipped: 0, next: 2 });
  });

  it('finds one call among thousands, by its failure or its method', () => {
    const rare: TappedCall = { ...CALL, method: 'Shop.refund', code: 'INTERNAL' };
    const { tap, clock } = tapWith([rare, ...new Array(5_000).fill(CALL)]);
    for (const filter of [{ failedOnly: true }, { method: 'refund' }])
      assert.deepEqual(tap.read({ ...ALL, ...filter }, clock).calls, [rare]);
  });

  it('says how many calls it left out', () => {
    const { tap, clock } = tapWith(new Array(50_000).fill(CALL));
    const { calls, skipped } = tap.read(ALL, clock);
    assert.deepEqual([calls.length, skipped], [500, 49_500]);
  });

  it('keeps nothing once its readers are gone', () => {
    const { tap, clock } = tapWith([CALL]);
    clock.advance(30_000);
    tap.record(CALL);
    assert.equal(tap.isOn, false);
    assert.deepEqual(tap.read(ALL, clock), { calls: [], skipped: 1, next: 1 });
  });
});
