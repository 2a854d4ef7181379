import assert from 'node:assert/strict';
import { test } from 'node:test';
import { compareWithTargets, HITS_OF_IDEAL, type Sample, TOKEN_CPU } from '../../bench/routers/figures.ts';

test('a ratio of routers is the median of the ratios within each round', () => {
  const samples = [...rounds('server', TOKEN_CPU, [10, 40, 90]), ...rounds('one-hop', TOKEN_CPU, [5, 50, 60])];
  assert.deepEqual(compareWithTargets(samples), [['CPU for a token: server against one-hop', '1.50 (missed)', '1.3', '0.9']]);
});

test('cache hits miss the target of their own workload when they are too low', () => {
  const hits = Object.entries({ synthetic: 0.96, 'short-chat': 0.96, window: 0.1 });
  const samples = hits.map(([table, value]) => ({ table, id: 'server', figures: { [HITS_OF_IDEAL]: value } }));
  assert.deepEqual(
    compareWithTargets(samples).map((row) => row[1]),
    ['0.96', '0.96 (missed)'],
  );
});

test('a ratio against a skipped peer is left out', () => {
  assert.deepEqual(compareWithTargets(rounds('server', TOKEN_CPU, [88])), []);
});

function rounds(id: string, column: string, values: readonly number[]): Sample[] {
  return values.map((value) => ({ table: '', id, figures: { [column]: value } }));
}
