import assert from 'node:assert/strict';
import { test } from 'node:test';
import { codeBlocks, readDocument, sectionOf } from './markdown.ts';

test('the example of docs/how-to/testing.md is the test of a new project, which e2e/readme runs', () => {
  assert.deepEqual(
    codeBlocks(sectionOf(readDocument('docs/how-to/testing.md'), 'A first test'), 'ts').map(unwrapped),
    ['greeter', 'greeting.test'].map((name) => unwrapped(readDocument(`templates/unary/src/${name}.ts`))),
  );
});

/** Code without its line breaks and their trailing commas: the manual has shorter lines than a project. */
function unwrapped(code: string): string {
  return code
    .replace(/,(?=\n *[)}\]])/g, '')
    .replace(/(?<=[([])\n *|\n *(?=[)\]])/g, '')
    .replace(/\n */g, ' ');
}
