import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';

const REPOSITORY = fileURLToPath(new URL('../..', import.meta.url));
const MB = 1_000_000;

describe('the installed package', () => {
  it('takes at most 40 MB on disk with its dependencies', () => {
    const own = ownSizes();
    const dependencies = installedDependencies().flatMap(sizesIn);
    assert.ok(own.length > 100 && dependencies.length > 100, `${own.length} files of its own, ${dependencies.length} of its dependencies`);
    const [ownBytes, bytes] = [onDisk(own), onDisk([...own, ...dependencies])];
    assert.ok(bytes <= 40 * MB, `it takes ${toMb(bytes)} MB, of which ${toMb(ownBytes)} are its own`);
  });

  it('runs in strict mode as CommonJS too', () => {
    assert.match(readFileSync(join(REPOSITORY, 'dist/commonjs/all.cjs'), 'utf8').slice(0, 20), /^'use strict';/);
  });
});

function ownSizes(): number[] {
  const output = execFileSync('npm', ['pack', '--dry-run', '--json', '--ignore-scripts'], { cwd: REPOSITORY, encoding: 'utf8' });
  const [contents] = JSON.parse(output) as [{ readonly files: readonly { readonly size: number }[] }];
  return contents.files.map(({ size }) => size);
}

/** The folders of everything that is installed together with the package. Of the parser's binaries, that is the one for this machine. */
function installedDependencies(): string[] {
  const lock = JSON.parse(readFileSync(join(REPOSITORY, 'package-lock.json'), 'utf8')) as LockFile;
  const paths = Object.keys(lock.packages).filter((path) => path !== '' && lock.packages[path]?.dev !== true);
  return paths.map((path) => join(REPOSITORY, path)).filter(existsSync);
}

interface LockFile {
  readonly packages: { readonly [path: string]: { readonly dev?: boolean } };
}

function sizesIn(folder: string): number[] {
  const entries = readdirSync(folder, { recursive: true, withFileTypes: true });
  return entries.filter((entry) => entry.isFile()).map((entry) => statSync(join(entry.parentPath, entry.name)).size);
}

/** File systems store files in blocks of 4 KiB. */
function onDisk(sizes: readonly number[]): number {
  return sizes.reduce((total, size) => total + Math.ceil(size / 4096) * 4096, 0);
}

function toMb(bytes: number): string {
  return (bytes / MB).toFixed(1);
}
