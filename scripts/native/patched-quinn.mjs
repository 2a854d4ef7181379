import { copyFileSync, cpSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { run } from './cross-tools.mjs';
import { NATIVE } from './sources.mjs';

const VERSION = '0.11.19';
const CHECKSUM = '0e750cca55fe4f0439a15d0bb529da9651e79993e8e72c61a899a36d462befbe';
const TARGET = join(NATIVE, 'target');

/** Has cargo download the published quinn-proto, and returns its folder. */
export function fetchQuinn(options) {
  const cwd = join(TARGET, 'fetch');
  mkdirSync(cwd, { recursive: true });
  const dependency = `quinn-proto = { version = "=${VERSION}", default-features = false }`;
  writeFileSync(
    join(cwd, 'Cargo.toml'),
    `[package]\nname = "fetch"\nedition = "2024"\n[lib]\npath = "none.rs"\n[dependencies]\n${dependency}\n`,
  );
  copyFileSync(join(NATIVE, 'Cargo.lock'), join(cwd, 'Cargo.lock'));
  const { packages } = JSON.parse(
    run('cargo', ['metadata', '--format-version=1', '--quiet'], { ...options, cwd, maxBuffer: 2 ** 26 }),
  );
  return dirname(packages.find(({ name }) => name === 'quinn-proto').manifest_path);
}

/** Puts a patched copy of the fetched package where native/Cargo.toml expects it. An up-to-date copy is left alone, so that cargo does not compile it again. */
export function patchQuinn(published) {
  if (!readFileSync(join(TARGET, 'fetch/Cargo.lock'), 'utf8').includes(CHECKSUM))
    throw new Error(
      `Expected quinn-proto ${VERSION} to have the checksum ${CHECKSUM}: check which registry cargo uses`,
    );
  const patch = readFileSync(join(NATIVE, 'quinn-proto.patch'), 'utf8').replaceAll('\r\n', '\n');
  const cwd = join(TARGET, 'quinn-proto');
  const applied = join(cwd, `${VERSION}.patch`);
  if (existsSync(applied) && readFileSync(applied, 'utf8') === patch) return;
  rmSync(cwd, { recursive: true, force: true });
  cpSync(published, cwd, { recursive: true });
  // Inside a repository, git would take the paths as relative to its root.
  const env = { ...process.env, GIT_CEILING_DIRECTORIES: TARGET };
  run('git', ['apply', '--unidiff-zero'], { cwd, env, input: patch, stdio: 'pipe' });
  writeFileSync(applied, patch);
}
