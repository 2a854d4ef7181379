import assert from 'node:assert/strict';
import { test } from 'node:test';
import { codeBlocks, readDocument } from './markdown.ts';

test('the example of docs/testing.md is the test of a new project, which e2e/readme runs', () => {
  assert.deepEqual(
    codeBlocks(readDocument('docs/testing.md'), 'ts'),
    ['greeter', 'greeting.test'].map((name) => readDocument(`templates/unary/src/${name}.ts`)),
  );
});
