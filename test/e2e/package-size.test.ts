import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, it } from 'node:test';
import { anchorsIn, brokenLinks, REPOSITORY, readDocument } from '../unit/docs/markdown.ts';

const MB = 1_000_000;
const shipped = shippedFiles();

describe('the installed package', () => {
  it('takes at most 36 MB on disk with its dependencies', () => {
    const own = shipped.map(({ size }) => size);
    const dependencies = installedDependencies().flatMap(sizesIn);
    assert.ok(
      own.length > 100 && dependencies.length > 100,
      `${own.length} files of its own, ${dependencies.length} of its dependencies`,
    );
    const [ownBytes, bytes] = [onDisk(own), onDisk([...own, ...dependencies])];
    assert.ok(bytes <= 36 * MB, `it takes ${toMb(bytes)} MB, of which ${toMb(ownBytes)} are its own`);
  });

  it('is at most 8 packages with its dependencies', () => {
    const dependencies = installedDependencies();
    assert.ok(1 + dependencies.length <= 8, `it installs ${dependencies.join(', ')}`);
  });

  it('has everything that its documents link to', () => {
    const paths = new Set(shipped.flatMap(({ path }) => [path, dirname(path)]));
    const look = {
      exists: (path: string) => paths.has(path),
      anchorsOf: (path: string) => anchorsIn(readDocument(path)),
    };
    const documents = [...paths].filter((path) => path.endsWith('.md'));
    assert.ok(documents.includes('README.md') && documents.includes('examples/cluster/tutorial.md'));
    assert.deepEqual(
      documents.flatMap((path) => brokenLinks(path, readDocument(path), look).map((link) => `${path}: ${link}`)),
      [],
    );
  });

  it('the package has a README for every template of rpcnet init', () => {
    const templates = readdirSync(join(REPOSITORY, 'templates')).filter((name) => name !== 'shared');
    assert.deepEqual(
      templates.filter((name) => !shipped.some(({ path }) => path === `templates/${name}/README.md`)),
      [],
    );
  });

  it('has the license notices of the crates and compilers that its binaries were built with', async () => {
    assert.ok(shipped.some(({ path }) => path === 'THIRD-PARTY-NOTICES.txt'));
    const { hashOfLockFile } = (await import(join(REPOSITORY, 'scripts/native/sources.mjs'))) as {
      hashOfLockFile: () => string;
    };
    const builds = JSON.parse(readDocument('native/prebuilds/prebuilds.json')) as Record<
      string,
      { rustc: string; zig?: string }
    >;
    const tools = Object.values(builds).flatMap(({ rustc, zig }) =>
      zig === undefined ? [] : [`Rust ${rustc}, zig ${zig}`],
    );
    const notices = readDocument('THIRD-PARTY-NOTICES.txt');
    const missing = [hashOfLockFile(), ...tools].filter((text) => !notices.includes(text));
    assert.deepEqual(missing, [], 'run: npm run build:notices');
  });

  it('has the license notice of every package in its certificate library', async () => {
    const { bundleX509 } = (await import(join(REPOSITORY, 'scripts/bundle.mjs'))) as {
      bundleX509: () => Promise<{ code: string; packages: { name: string; version: string }[] }>;
    };
    const { code, packages } = await bundleX509();
    assert.ok(code === readDocument('dist/chunks/x509.cjs'), 'run: npm run build');
    assert.ok(['@peculiar/x509', 'asn1js'].every((wanted) => packages.some(({ name }) => name === wanted)));
    const notices = readDocument('THIRD-PARTY-NOTICES.txt');
    const missing = packages
      .map(({ name, version }) => `${name} ${version}`)
      .filter((part) => !notices.includes(`\n${part} (`));
    assert.deepEqual(missing, [], 'run: npm run build:notices');
  });

  it('runs in strict mode as CommonJS too', () => {
    assert.match(readFileSync(join(REPOSITORY, 'dist/commonjs/all.cjs'), 'utf8').slice(0, 20), /^'use strict';/);
  });
});

function shippedFiles(): readonly ShippedFile[] {
  const output = execFileSync('npm', ['pack', '--dry-run', '--json', '--ignore-scripts'], {
    cwd: REPOSITORY,
    encoding: 'utf8',
  });
  // npm 12 prints an object, and earlier versions a list.
  const [contents] = Object.values(JSON.parse(output)) as [{ readonly files: readonly ShippedFile[] }];
  return contents.files;
}

interface ShippedFile {
  readonly path: string;
  readonly size: number;
}

/** The folders of everything that is installed together with the package. Of the parser's binaries, that is the one for this machine. */
function installedDependencies(): string[] {
  const lock = JSON.parse(readFileSync(join(REPOSITORY, 'package-lock.json'), 'utf8')) as LockFile;
  return Object.entries(lock.packages)
    .filter(([path, { dev, devOptional }]) => path !== '' && !dev && !devOptional)
    .map(([path]) => join(REPOSITORY, path))
    .filter(existsSync);
}

interface LockFile {
  readonly packages: { readonly [path: string]: { readonly dev?: boolean; readonly devOptional?: boolean } };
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
