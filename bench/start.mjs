// Compiles one benchmark together with the library into bench/dist, and runs it: node bench/start.mjs FOLDER/PROGRAM [its arguments]
import { spawn, spawnSync } from 'node:child_process';
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { constants } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { bundle } from '../scripts/bundle.mjs';

/** The benchmarks that measure other libraries too. */
const WITH_PEERS = ['calls', 'codec', 'failover', 'files', 'http', 'mesh', 'paced'];
const NODE_FLAGS = { codec: ['--expose-gc'] };

const bench = fileURLToPath(new URL('.', import.meta.url));
const dist = join(bench, 'dist');
const [program, ...args] = process.argv.slice(2);
if (!existsSync(join(bench, `${program}.ts`))) {
  console.error(`Expected a program in bench, such as calls/run, got ${program ?? 'none'}`);
  process.exit(2);
}
const name = dirname(program);

if (WITH_PEERS.includes(name)) runStep(join(bench, '../scripts/install-tools.mjs'), bench);
if (existsSync(join(bench, name, 'generate.ts'))) generate(join(bench, name));
await compile();
run();

/** No running program knows an earlier form of a benchmark's definitions, so their lock files go too. */
function generate(folder) {
  const outputs = readdirSync(folder).filter((file) => file === 'generated' || file.endsWith('.lock.json'));
  for (const file of outputs) rmSync(join(folder, file), { recursive: true });
  runStep('--import', 'tsx', join(folder, 'generate.ts'));
}

/** Empties `dist` first, so that a contender that was deleted is not found again. */
async function compile() {
  rmSync(dist, { recursive: true, force: true });
  mkdirSync(dist);
  const ownFiles = {
    include: [`../${name}`, '../../src/base/util/buffer-methods.d.ts', '../../src/jobs/lua.d.ts'],
    exclude: [`../${name}/generate.ts`],
  };
  // `calls` takes all files of bench/tsconfig.json, which also checks the types of the benchmarks that run uncompiled.
  writeFileSync(
    join(dist, 'tsconfig.json'),
    JSON.stringify({ extends: '../tsconfig.json', ...(name !== 'calls' && ownFiles) }),
  );
  runStep(join(bench, '../node_modules/typescript/bin/tsc'), '-p', dist);
  // The library is measured in the form in which it is published.
  rmSync(join(dist, 'src'), { recursive: true });
  await bundle(join(dist, 'src'), importedSources());
  // The compiled library looks for the QUIC engine in the package that it belongs to.
  copyFileSync(join(bench, '../package.json'), join(dist, 'package.json'));
  symlinkSync(join(bench, '../native'), join(dist, 'native'), 'junction');
}

/** The files of the library that the compiled code imports, such as `rpc/wire/frame`. */
function importedSources() {
  const files = readdirSync(dist, { recursive: true }).filter((file) => file.endsWith('.js'));
  const code = files.map((file) => readFileSync(join(dist, file), 'utf8')).join('\n');
  return Array.from(code.matchAll(/from ['"](?:\.\.\/)+src\/(.+?)\.js['"]/g), ([, source]) => source);
}

/** Passes signals on, so that the benchmark and its processes end with this one. */
function run() {
  const flags = ['--enable-source-maps', ...(NODE_FLAGS[name] ?? [])];
  const child = spawn(process.execPath, [...flags, join(dist, `bench/${program}.js`), ...args], {
    stdio: ['ignore', 'inherit', 'inherit'],
  });
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => child.kill(signal));
  child.on('exit', (code, signal) => process.exit(code ?? 128 + constants.signals[signal]));
}

/** Runs Node.js with these arguments, and exits if it fails. */
function runStep(...words) {
  const { status, error } = spawnSync(process.execPath, words, { stdio: ['ignore', 'inherit', 'inherit'] });
  if (error) throw error;
  if (status !== 0) process.exit(status ?? 1);
}
