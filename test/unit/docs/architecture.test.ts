import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { REPOSITORY, readDocument, sectionOf } from './markdown.ts';

test('docs/internals/architecture.md names every entry point and command of the package', () => {
  const { exports, bin } = JSON.parse(readDocument('package.json')) as { exports: Record<string, unknown>; bin: Record<string, string> };
  const entries = Object.keys(exports)
    .filter((name) => name !== './package.json')
    .map((name) => name.replace(/^\./, 'rpcnet'));
  const section = sectionOf(readDocument('docs/internals/architecture.md'), 'Layers');
  assert.deepEqual(
    [...entries, ...Object.keys(bin)].filter((name) => !section.includes(`\`${name}\``)),
    [],
  );
});

test('every file that the architecture and the security model name is there', () => {
  const files = readdirSync(join(REPOSITORY, 'src'), { recursive: true, encoding: 'utf8' });
  const text = readDocument('docs/internals/architecture.md') + readDocument('docs/internals/security-model.md');
  const named = [...text.matchAll(/`(?:src\/)?([\w/-]+\.ts)`/g)].map((match) => match[1] ?? '');
  const isThere = (name: string): boolean =>
    name.startsWith('generated/') || name === 'codec.ts' || files.some((file) => file === name || file.endsWith(`/${name}`));
  assert.ok(named.length > 20);
  assert.deepEqual(
    named.filter((name) => !isThere(name)),
    [],
  );
});
