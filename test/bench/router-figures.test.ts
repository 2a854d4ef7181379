import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CACHE_HITS, compareWithTargets, type Sample, TOKEN_CPU } from '../../bench/routers/figures.ts';

test('a ratio of routers is the median of the ratios within each round', () => {
  const samples = [...rounds('server', TOKEN_CPU, [10, 40, 90]), ...rounds('one-hop', TOKEN_CPU, [5, 50, 60])];
  assert.deepEqual(compareWithTargets(samples), [['CPU for a token: server against one-hop', '1.50 (missed)', '1.3', '0.9']]);
});

test('cache hits miss their target when they are too low', () => {
  const samples = [...rounds('sidecars', CACHE_HITS, [72]), ...rounds('server', CACHE_HITS, [88]), ...rounds('sglang', CACHE_HITS, [80])];
  assert.deepEqual(
    compareWithTargets(samples).map((row) => row[1]),
    ['0.90 (missed)', '1.10'],
  );
});

test('a ratio against a skipped peer is left out', () => {
  assert.deepEqual(compareWithTargets(rounds('server', CACHE_HITS, [88])), []);
});

function rounds(id: string, column: string, values: readonly number[]): Sample[] {
  return values.map((value) => ({ table: '', id, figures: { [column]: value } }));
}
