import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { codeBlocks, readDocument, sectionOf } from './markdown.ts';

describe('"Traces" in docs/how-to/operating.md', () => {
  const section = sectionOf(readDocument('docs/how-to/operating.md'), 'Traces');

  test('shows the example', () => {
    assert.deepEqual(codeBlocks(section, 'js'), [readDocument('examples/telemetry/telemetry.ts')]);
  });

  test('shows a trace that a test knows', () => {
    const [shown = ''] = codeBlocks(section, 'text');
    const known = readDocument('test/integration/opentelemetry/tracing.test.ts');
    const lines = shown.trimEnd().split('\n');
    assert.ok(known.includes(lines.map((line) => `        '${line}',\n`).join('')));
  });
});
