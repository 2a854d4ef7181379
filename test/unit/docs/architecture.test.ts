import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { REPOSITORY, readDocument, sectionOf } from './markdown.ts';

test('docs/internals/architecture.md names every entry point and command of the package', () => {
  const { exports, bin } = JSON.parse(readDocument('package.json')) as {
    exports: Record<string, unknown>;
    bin: Record<string, string>;
  };
  const entries = Object.keys(exports)
    .filter((name) => name !== './package.json')
    .map((name) => name.replace(/^\./, 'rpcnet'));
  const section = sectionOf(readDocument('docs/internals/architecture.md'), 'The parts');
  assert.deepEqual(
    [...entries, ...Object.keys(bin)].filter((name) => !section.includes(`\`${name}\``)),
    [],
  );
});

const inSource = filesIn('src');
const pages = [...filesIn('docs/internals'), ...inSource].filter((path) => path.endsWith('.md'));

test('every source file that the internals and the READMEs of src name exists', () => {
  const files = [
    ...inSource,
    ...filesIn('test'),
    ...['routers', 'shared', 'codec'].flatMap((name) => filesIn(`bench/${name}`)),
    ...filesIn('templates'),
  ];
  const named = pages.flatMap((page) =>
    Array.from(readDocument(page).matchAll(/`(?:\.\.\/)*([\w/-]+\.ts)`/g), ([, name = '']) => ({ page, name })),
  );
  const exists = (name: string): boolean => files.some((file) => file === name || file.endsWith(`/${name}`));
  assert.ok(named.length > 100);
  assert.deepEqual(
    named.filter(({ name }) => !exists(name)),
    [],
  );
});

/** Returns the paths below a folder, relative to the repository. */
function filesIn(folder: string): string[] {
  const names = readdirSync(join(REPOSITORY, folder), { recursive: true, encoding: 'utf8' });
  return names.map((name) => `${folder}/${name.replaceAll('\\', '/')}`);
}
