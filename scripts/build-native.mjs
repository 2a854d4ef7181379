// Builds the QUIC engine (native/) into native/prebuilds: `npm run build:native` for this machine, with `-- --all` for every platform, or with names such as
// `-- linux-arm64 darwin-arm64` for these. Each binary is then run, if this machine can, and described in prebuilds.json.
import { copyFileSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { prepareCrossTools, run, ZIG } from './native/cross-tools.mjs';
import { fetchQuinn, patchQuinn } from './native/patched-quinn.mjs';
import { hashOfSources, NATIVE } from './native/sources.mjs';
import { tryBinary } from './native/try-binary.mjs';

const PREBUILDS = join(NATIVE, 'prebuilds');
const RECORD = join(PREBUILDS, 'prebuilds.json');

/** Rust's names of the platforms. `.2.17` is the oldest glibc that the binary runs with. */
const TARGETS = {
  'linux-x64': 'x86_64-unknown-linux-gnu.2.17',
  'linux-arm64': 'aarch64-unknown-linux-gnu.2.17',
  'linux-x64-musl': 'x86_64-unknown-linux-musl',
  'darwin-arm64': 'aarch64-apple-darwin',
  'darwin-x64': 'x86_64-apple-darwin',
  'win32-x64': 'x86_64-pc-windows-gnullvm',
};

/** What cargo calls the library. */
const LIBRARIES = { linux: 'librpcnet_quic.so', darwin: 'librpcnet_quic.dylib', win32: 'rpcnet_quic.dll' };

patchQuinn(fetchQuinn());
const names = process.argv.slice(2);
if (names.length === 0) {
  buildHere();
} else {
  const unknown = names.find((name) => name !== '--all' && !(name in TARGETS));
  if (unknown !== undefined)
    throw new Error(`Expected --all or some of ${Object.keys(TARGETS).join(', ')}, got ${unknown}`);
  const env = prepareCrossTools();
  for (const name of names.includes('--all') ? Object.keys(TARGETS) : names) buildFor(name, env);
}

function buildHere() {
  const isMusl = process.platform === 'linux' && process.report.getReport().header.glibcVersionRuntime === undefined;
  const env = { ...process.env, RUSTFLAGS: withoutPaths(process.env), CARGO_TARGET_DIR: join(NATIVE, 'target') };
  run('cargo', ['build', '--release', '--lib'], { cwd: NATIVE, env, stdio: 'inherit' });
  keep(`${process.platform}-${process.arch}${isMusl ? '-musl' : ''}`, {
    folder: join(env.CARGO_TARGET_DIR, 'release'),
    env,
  });
}

function buildFor(name, tools) {
  console.log(`Building ${name}`);
  const target = TARGETS[name];
  const folder = target.replace('.2.17', '');
  // `-Zbuild-std` is not yet stable, so that cargo has to be told that this is known: for every target, because a change compiles much anew.
  const env = { ...tools, RUSTC_BOOTSTRAP: '1', RUSTFLAGS: withoutPaths(tools) };
  // The oldest macOS that the binary runs on. The default is much newer than what Node.js asks for.
  if (name.startsWith('darwin')) env.MACOSX_DEPLOYMENT_TARGET = '11.0';
  // A module of Node.js uses the musl that Node.js has loaded.
  if (name.endsWith('-musl')) env.RUSTFLAGS += ' -Ctarget-feature=-crt-static';
  const options = ['--release', '--lib', '--target', target];
  const hasLibrary = existsSync(join(sysroot(env), 'lib/rustlib', folder));
  if (!hasLibrary) options.push('-Zbuild-std=std,panic_unwind');
  run('cargo-zigbuild', ['zigbuild', ...options], { cwd: NATIVE, env, stdio: 'inherit' });
  keep(name, { folder: join(env.CARGO_TARGET_DIR, folder, 'release'), env, zig: ZIG });
}

/** Options for rustc that shorten the paths of this machine, which it writes into the binary for error messages. */
function withoutPaths(env) {
  run('cargo', ['fetch'], { cwd: NATIVE, env });
  const crates = join(env.CARGO_HOME ?? join(homedir(), '.cargo'), 'registry/src');
  const folders = readdirSync(crates).map((registry) => join(crates, registry));
  return [...folders, join(sysroot(env), 'lib/rustlib/src/rust')]
    .map((folder) => `--remap-path-prefix=${folder}=`)
    .join(' ');
}

function sysroot(env) {
  return run('rustc', ['--print', 'sysroot'], { env }).trim();
}

/** Puts a new binary into the package and writes down where it comes from. */
function keep(name, { folder, env, zig }) {
  const file = `${name}.node`;
  mkdirSync(PREBUILDS, { recursive: true });
  // Overwriting it in place would crash processes that have it loaded.
  rmSync(join(PREBUILDS, file), { force: true });
  copyFileSync(join(folder, LIBRARIES[name.split('-')[0]]), join(PREBUILDS, file));
  if (name.startsWith('win32')) clearTimestamp(join(PREBUILDS, file));
  const rustc = run('rustc', ['--version'], { env }).split(' ')[1];
  const record = existsSync(RECORD) ? JSON.parse(readFileSync(RECORD, 'utf8')) : {};
  record[file] = { sources: hashOfSources(), rustc, zig, hasRun: tryBinary(name, join(PREBUILDS, file)) };
  // This binary serves musl too, which works only while it needs no symbol that musl lacks.
  if (name === 'linux-arm64') tryBinary('linux-arm64-musl', join(PREBUILDS, file));
  const sorted = Object.fromEntries(Object.entries(record).sort(([a], [b]) => (a < b ? -1 : 1)));
  writeFileSync(RECORD, `${JSON.stringify(sorted, undefined, 2)}\n`);
}

/**
 * The linker writes the time into a DLL's COFF header, so that no two builds would be equal.
 * @param {string} path
 */
function clearTimestamp(path) {
  const bytes = readFileSync(path);
  const signatureAt = bytes.readUInt32LE(0x3c);
  bytes.writeUInt32LE(0, signatureAt + 8);
  writeFileSync(path, bytes);
}
