import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync } from 'node:fs';
import { basename, join } from 'node:path';
import { describe, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { anchorsIn, brokenLinks, REPOSITORY, readDocument, tableRows } from './markdown.ts';

const inRoot = readdirSync(REPOSITORY).filter((name) => name.endsWith('.md'));
const inDocs = readdirSync(join(REPOSITORY, 'docs'), { recursive: true, encoding: 'utf8' }).filter((name) =>
  name.endsWith('.md'),
);
const inSource = readdirSync(join(REPOSITORY, 'src'), { recursive: true, encoding: 'utf8' }).filter((name) =>
  name.endsWith('.md'),
);
const documents = [
  ...inRoot,
  ...inDocs.map((name) => `docs/${name}`),
  ...inSource.map((name) => `src/${name}`),
  'examples/README.md',
  'examples/cluster/README.md',
  'examples/cluster/tutorial.md',
  'bench/README.md',
];

const { GROUPS } = (await import(pathToFileURL(join(REPOSITORY, 'scripts/programs.mjs')).href)) as {
  GROUPS: Record<string, { programs: Record<string, { before?: string[]; command: string }> }>;
};

const look = {
  exists: (path: string): boolean => existsSync(join(REPOSITORY, path)),
  anchorsOf: (path: string): ReadonlySet<string> => anchorsIn(readDocument(path)),
};

describe('every document', () => {
  for (const path of documents) {
    test(`${path} links only to what is there`, () => {
      assert.deepEqual(brokenLinks(path, readDocument(path), look), []);
    });

    test(`${path} names only npm scripts that exist`, () => {
      const scriptsOf = (folder: string) => JSON.parse(readDocument(`${folder}/package.json`)).scripts;
      const scripts = { ...scriptsOf('.'), ...scriptsOf('templates/shared') };
      const named = [...readDocument(path).matchAll(/npm run ([\w:]+)/g)].map((match) => match[1] ?? '');
      assert.deepEqual(
        named.filter((name) => !(name in scripts)),
        [],
      );
      for (const [command, group = '', name = ''] of readDocument(path).matchAll(/npm run ([\w:]+) -- ([a-z][\w-]*)/g))
        if (group in GROUPS) assert.ok(GROUPS[group]?.programs[name], command);
    });
  }

  test('is linked from the index of the manual, or from the index of the internals', () => {
    const isListed = (name: string): boolean =>
      isInternal(name)
        ? readDocument('docs/internals/README.md').includes(`(${basename(name)})`)
        : readDocument('docs/README.md').includes(`(${name})`);
    assert.deepEqual(
      inDocs.filter((name) => name !== 'README.md' && !isListed(name)),
      [],
    );
  });

  test('of the guide has no link into the internals', () => {
    assert.deepEqual(
      inDocs.filter((name) => name.startsWith('guide/') && readDocument(`docs/${name}`).includes('internals/')),
      [],
    );
  });
});

test("the example's README shows only results that the demo prints", () => {
  const source = readDocument('examples/cluster/demo/proof.ts');
  const shown = [...readDocument('examples/cluster/README.md').matchAll(/^✅ (.+?) {2,}.* {2,}\(expected: /gm)].map(
    (match) => match[1] ?? '',
  );
  assert.ok(shown.length > 0);
  assert.deepEqual(
    shown.filter((what) => !source.includes(`'${what}'`)),
    [],
  );
});

test('docs/internals/robustness.md names only tests that exist', () => {
  const named = tableRows(readDocument('docs/internals/robustness.md')).flatMap((cells) => [
    ...(cells[2] ?? '').matchAll(/`(\w+\/[\w/-]+)`/g),
  ]);
  assert.ok(named.length > 0);
  for (const [, name] of named) assert.ok(look.exists(`test/${name}.test.ts`), name);
});

describe('the npm scripts that stand for several programs', () => {
  test('start only files that exist', () => {
    const steps = Object.values(GROUPS).flatMap(({ programs }) =>
      Object.values(programs).flatMap(({ before = [], command }) => [...before, command]),
    );
    const files = steps.map((step) => step.replace(/ .*/, '').replace(/^dist\/(.*)\.js$/, 'src/$1.ts'));
    assert.deepEqual(
      files.filter((file) => !look.exists(file)),
      [],
    );
  });

  test('list their programs when the name is unknown', () => {
    const { status, stderr } = spawnSync(process.execPath, ['scripts/run.mjs', 'soak', 'slwo'], {
      cwd: REPOSITORY,
      encoding: 'utf8',
    });
    assert.equal(status, 2);
    assert.match(stderr, /got "slwo":\n {2}calls .*\(default\)\n {2}slow /);
  });
});

describe('CONTRIBUTING.md', () => {
  test('names every group of tests', () => {
    const folders = readdirSync(join(REPOSITORY, 'test')).filter((name) =>
      readdirSync(join(REPOSITORY, 'test', name)).some(isTestOrFolder),
    );
    const groups = tableRows(readDocument('CONTRIBUTING.md')).flatMap(
      ([cell = '']) => /^`test\/(\w+)`$/.exec(cell)?.[1] ?? [],
    );
    assert.deepEqual(groups.sort(), folders.filter((name) => !['support', 'golden', 'released'].includes(name)).sort());
  });
});

describe('the glossary', () => {
  const words = tableRows(readDocument('docs/internals/glossary.md'))
    .slice(1)
    .map(([word = '']) => word.replaceAll('`', ''));

  test('has no word twice', () => {
    assert.deepEqual(words, [...new Set(words)]);
  });

  test('has a meaning for every word', () => {
    const rows = tableRows(readDocument('docs/internals/glossary.md'));
    assert.deepEqual(
      rows.filter((row) => row.length !== 2 || row.some((cell) => cell === '')),
      [],
    );
  });
});

function isInternal(name: string): boolean {
  return name.startsWith('internals/') && name !== 'internals/README.md';
}

function isTestOrFolder(name: string): boolean {
  return name.endsWith('.test.ts') || !name.includes('.');
}
