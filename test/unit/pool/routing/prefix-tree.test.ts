import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { type Fork, PrefixTree } from '../../../../src/pool/routing/prefix-tree.ts';

/** Texts of few letters share many beginnings. Read as a number, a beginning is its own hash. */
const text = fc
  .array(fc.integer({ min: 1, max: 3 }), { maxLength: 6 })
  .map((digits) => Int32Array.from(digits, (_, index) => Number(digits.slice(0, index + 1).join(''))));

function forksByComparing(hashes: Int32Array, earlier: readonly Int32Array[]): Fork[] {
  return [...hashes].flatMap((hash, index) => {
    const blocks = index + 1;
    const sharing = earlier.filter((other) => other[index] === hash);
    const parting = sharing.filter((other) => blocks === hashes.length || other[blocks] !== hashes[blocks]);
    const ways = new Set(parting.flatMap((other) => other[blocks] ?? []));
    return parting.length > 0 ? [{ blocks, texts: sharing.length, otherWays: ways.size }] : [];
  });
}

describe('PrefixTree', () => {
  it('finds the same forks as a comparison with each of the latest texts', () => {
    fc.assert(
      fc.property(fc.array(text, { maxLength: 60, size: 'max' }), fc.integer({ min: 1, max: 12 }), (texts, maxSize) => {
        const tree = new PrefixTree(maxSize);
        for (const [index, hashes] of texts.entries()) {
          const earlier = texts.slice(0, index).slice(-maxSize);
          assert.equal(tree.size, earlier.length);
          assert.deepEqual(tree.add(hashes), forksByComparing(hashes, earlier));
        }
      }),
    );
  });
});
