import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { AddressCounts } from '../../../../src/base/util/address-counts.ts';

const SAME: readonly (readonly [string, string])[] = [
  ['10.0.0.1', '::ffff:10.0.0.1'],
  ['2001:db8:1:2::1', '2001:db8:1:2:ffff:ffff:ffff:ffff'],
  ['2001:db8::1', '2001:db8:0:0:1::'],
  ['::1', '::2'],
];
const DIFFERENT: readonly (readonly [string, string])[] = [
  ['10.0.0.1', '10.0.0.2'],
  ['2001:db8:1:2::1', '2001:db8:1:3::1'],
  ['2001:db8::1', '2001:db8:1::1'],
  ['::1', '2001::1'],
];

describe('connections', () => {
  for (const [one, other] of SAME)
    it(`from ${one} and ${other} count together`, () => {
      const counts = new AddressCounts();
      const leave = counts.add(one);
      counts.add(other);
      assert.equal(counts.of(one), 2);
      leave();
      assert.deepEqual([counts.of(one), counts.of(other)], [1, 1]);
    });

  for (const [one, other] of DIFFERENT)
    it(`from ${one} and ${other} count apart`, () => {
      const counts = new AddressCounts();
      counts.add(one);
      assert.equal(counts.of(other), 0);
    });
});
