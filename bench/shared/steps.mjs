// What the benchmarks are started with: peers are installed, and the sources compiled together with the library's.
import { spawnSync } from 'node:child_process';
import { copyFileSync, readdirSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { bundle } from '../../scripts/bundle.mjs';

const bench = fileURLToPath(new URL('..', import.meta.url));

/** Installs what is measured beside RpcNet, when the lock file is newer than what is installed. */
export function installPeers() {
  runStep(process.execPath, [join(bench, '../scripts/install-tools.mjs'), bench]);
}

/** Compiles the project in a folder into `bench/dist`. What was there is removed: a contender that no longer exists must not be found again. */
export async function compile(folder) {
  rmSync(join(bench, 'dist'), { recursive: true, force: true });
  runStep(process.execPath, [join(bench, '../node_modules/typescript/bin/tsc'), '-p', folder]);
  // The library is measured in the form in which it is published.
  rmSync(join(bench, 'dist/src'), { recursive: true });
  await bundle(join(bench, 'dist/src'), importedSources(join(bench, 'dist')));
  // The compiled library looks for the QUIC engine in the package that it belongs to.
  copyFileSync(join(bench, '../package.json'), join(bench, 'dist/package.json'));
  symlinkSync(join(bench, '../native'), join(bench, 'dist/native'), 'junction');
}

/** The files of the library that the compiled code in a folder imports, such as `wire/frame`. */
function importedSources(folder) {
  const files = readdirSync(folder, { recursive: true }).filter((file) => file.endsWith('.js'));
  const code = files.map((file) => readFileSync(join(folder, file), 'utf8')).join('\n');
  return Array.from(code.matchAll(/from ['"](?:\.\.\/)+src\/(.+?)\.js['"]/g), ([, name]) => name);
}

/** Runs a command to its end, and ends with its exit code when that is not 0. */
export function runStep(command, args) {
  const { status, error } = spawnSync(command, args, { stdio: ['ignore', 'inherit', 'inherit'] });
  if (error) console.error(`${command} could not be started: ${error.message}`);
  if (status !== 0) process.exit(status ?? 1);
}
