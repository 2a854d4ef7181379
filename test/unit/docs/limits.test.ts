import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { resolveClientOptions } from '../../../src/rpc/client/client-options.ts';
import { resolveServerOptions } from '../../../src/rpc/server/server-options.ts';
import { MAX_METADATA_BYTES, MIN_CREDIT_BYTES } from '../../../src/rpc/wire/frame.ts';
import { readDocument, sectionOf } from './markdown.ts';

const document = readDocument('docs/reference/limits.md');

describe('the table of docs/reference/limits.md', () => {
  const server = resolveServerOptions({ cert: 'cert', key: 'key' });
  // A client serves no calls: `maxCalls` is no option of it.
  const { maxCalls: _, ...client } = resolveClientOptions({});

  test('lists exactly the limits of the code with their defaults', () => {
    const limits = Object.entries({ ...client, ...server }).filter(([name]) => /^max[A-Z]|CreditBytes$/u.test(name));
    const sideOf = (name: string): string => (name in client ? (name in server ? 'both' : 'client') : 'server');
    const expected = limits.map(([name, value]) => [
      name,
      sideOf(name),
      value === Number.MAX_SAFE_INTEGER ? 'none' : grouped(value as number),
    ]);
    const rows = Array.from(document.matchAll(/^\| `(?:tuning\.)?(\w+)` +\| (\w+) +\| (\S+)/gm), (row) => row.slice(1));
    assert.deepEqual(rows.sort(), expected.sort());
  });

  test('says how low and how high they may be set', () => {
    assert.ok(document.includes(`at least ${grouped(MIN_CREDIT_BYTES)}`));
    assert.ok(document.includes(`at most ${grouped(MAX_METADATA_BYTES)}`));
  });
});

test('docs/reference/limits.md has the default of the retry hint', () => {
  const { overloadRetryAfterMs } = resolveServerOptions({ cert: 'cert', key: 'key' });
  assert.ok(sectionOf(document, 'Overload').includes(`\`tuning.overloadRetryAfterMs\` (${overloadRetryAfterMs})`));
});

function grouped(value: number): string {
  return value.toLocaleString('en-US');
}
