import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ratiosOf, type Sample, TOKEN_CPU } from '../../bench/routers/figures.ts';

test('a ratio of routers is the median of the ratios within each round', () => {
  const samples = [...rounds('server', TOKEN_CPU, [10, 40, 90]), ...rounds('one-hop', TOKEN_CPU, [5, 50, 60])];
  assert.deepEqual(ratiosOf(samples), [['CPU for a token: server against one-hop', '1.50']]);
});

test('a ratio against a skipped peer is left out', () => {
  assert.deepEqual(ratiosOf(rounds('server', TOKEN_CPU, [88])), []);
});

function rounds(id: string, column: string, values: readonly number[]): Sample[] {
  return values.map((value) => ({ table: '', id, figures: { [column]: value } }));
}
