import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { codeBlocks, readDocument } from './markdown.ts';

describe('docs/how-to/tracing.md', () => {
  const page = readDocument('docs/how-to/tracing.md');

  test('shows the example', () => {
    assert.deepEqual(codeBlocks(page, 'js'), [readDocument('examples/telemetry/telemetry.ts')]);
  });

  test('shows a trace that a test knows', () => {
    const [shown = ''] = codeBlocks(page, 'text');
    const known = readDocument('test/integration/opentelemetry/tracing.test.ts');
    const lines = shown.trimEnd().split('\n');
    assert.ok(known.includes(lines.map((line) => `        '${line}',\n`).join('')));
  });
});
