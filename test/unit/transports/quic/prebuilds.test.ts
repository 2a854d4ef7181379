import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { describe, it } from 'node:test';

const PACKAGE = new URL('../../../../', import.meta.url);
const PREBUILDS = new URL('native/prebuilds/', PACKAGE);

/** What `prebuilds.json` says of each binary. */
type Descriptions = Readonly<{ [file: string]: { readonly sources: string } }>;

describe('the binaries of the QUIC engine', () => {
  const record = readJson('native/prebuilds/prebuilds.json') as Descriptions;
  const binaries = readdirSync(PREBUILDS).filter((file) => file.endsWith('.node'));

  it('are built from the current sources', async () => {
    // The type checker does not read scripts, so that it must not know the name.
    const { hashOfSources } = (await import(new URL('scripts/native/sources.mjs', PACKAGE).href)) as {
      hashOfSources: () => string;
    };
    assert.deepEqual(findOutdated(record, hashOfSources()), [], 'run: npm run build:native -- --all');
  });

  it('are outdated after any change of the sources', () => {
    assert.deepEqual(findOutdated({ 'old.node': { sources: 'a' }, 'new.node': { sources: 'b' } }, 'b'), ['old.node']);
  });

  it('are all there, and all described in prebuilds.json', () => {
    assert.deepEqual(binaries.sort(), Object.keys(record).sort());
  });

  it('are part of the package', () => {
    const { files } = readJson('package.json') as { files: readonly string[] };
    assert.ok(files.includes('native/prebuilds'), `files in package.json: ${files.join(', ')}`);
  });

  for (const binary of binaries) {
    it(`${binary} runs with glibc 2.17, and contains no path of the machine that built it`, () => {
      const text = readFileSync(new URL(binary, PREBUILDS), 'latin1');
      const versions = new Set(text.match(/GLIBC_2\.\d+/g));
      assert.deepEqual([...versions].filter(isTooNew), []);
      assert.deepEqual(text.match(/(\/registry\/src|\/release\/deps)\/[\w./-]*/g), null);
    });
  }

  it('have no time of their build, so that a release can compare them with a rebuild', () => {
    const dll = readFileSync(new URL('win32-x64.node', PREBUILDS));
    assert.equal(dll.readUInt32LE(dll.readUInt32LE(0x3c) + 8), 0);
  });

  it('need too new a glibc from 2.18 on', () => {
    assert.deepEqual(['GLIBC_2.2', 'GLIBC_2.17', 'GLIBC_2.18', 'GLIBC_2.34'].filter(isTooNew), [
      'GLIBC_2.18',
      'GLIBC_2.34',
    ]);
  });
});

function findOutdated(record: Descriptions, sources: string): string[] {
  return Object.keys(record).filter((file) => record[file]?.sources !== sources);
}

function isTooNew(version: string): boolean {
  return Number(version.split('.')[1]) > 17;
}

function readJson(path: string): unknown {
  return JSON.parse(readFileSync(new URL(path, PACKAGE), 'utf8'));
}
