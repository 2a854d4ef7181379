// What building for other platforms needs besides Rust: the sources of Rust's standard library, which is compiled for each platform, and zig, which knows the
// system libraries of all of them. Everything is fetched once into CACHE.
import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { delimiter, join } from 'node:path';

/** Later versions may work: change them, build everything, and let the tests run. */
export const RUST = '1.95.0';
export const ZIG = '0.17.0';
const CARGO_ZIGBUILD = '0.24.0';

/** Also holds what cargo has compiled, so that the next build is quick. It may be deleted. */
export const CACHE = process.env.RPCNET_BUILD_CACHE ?? join(homedir(), '.cache/rpcnet-native');

/** Fetches what is missing and returns the environment in which `cargo-zigbuild` builds for other platforms. */
export function prepareCrossTools() {
  const rust = findRustWithSources();
  const tools = once(`zig-${ZIG}`, (folder) => {
    run('python3', [
      '-m',
      'pip',
      'install',
      '-qq',
      '--target',
      folder,
      `ziglang==${ZIG}`,
      `cargo-zigbuild==${CARGO_ZIGBUILD}`,
    ]);
  });
  return {
    ...process.env,
    PATH: [join(rust, 'bin'), join(tools, 'bin'), process.env.PATH].join(delimiter),
    CARGO_ZIGBUILD_ZIG_PATH: join(tools, 'ziglang/zig'),
    LIBNODE_PATH: once('libnode', fakeLibnode),
    CARGO_TARGET_DIR: join(CACHE, 'target'),
  };
}

/** The folder of a Rust that has the sources of its standard library. */
function findRustWithSources() {
  const version = run('rustc', ['--version']).split(' ')[1];
  if (version !== RUST)
    throw new Error(`Building for all platforms needs Rust ${RUST}, not ${version}: rustup default ${RUST}`);
  const installed = run('rustc', ['--print', 'sysroot']).trim();
  if (existsSync(join(installed, RUST_SOURCES, 'library'))) return installed;
  if (!existsSync('/etc/debian_version'))
    throw new Error('The sources of Rust are missing: rustup component add rust-src');
  return once(`rust-${RUST}`, (folder) => {
    for (const part of ['bin', 'lib'])
      cpSync(join(installed, part), join(folder, part), { recursive: true, verbatimSymlinks: true });
    const unpacked = join(folder, 'rust-src');
    unpackDebianPackages(unpacked, [`rust-src=${RUST}*`], { suite: 'trixie-backports' });
    mkdirSync(join(folder, RUST_SOURCES), { recursive: true });
    renameSync(join(unpacked, `usr/src/rustc-${RUST}/library`), join(folder, RUST_SOURCES, 'library'));
    rmSync(unpacked, { recursive: true });
  });
}

/** For Windows, napi asks for Node.js as a library and links it, although it finds every function at run time. An empty one will do. */
function fakeLibnode(folder) {
  for (const name of ['libnode.dll', 'libnode.dll.a', 'libnode.a']) writeFileSync(join(folder, name), '!<arch>\n');
}

/** Unpacks packages of any Debian release into a folder, without installing them, from the mirror that this machine uses. */
export function unpackDebianPackages(folder, packages, { suite, architecture = 'amd64' }) {
  const apt = join(folder, 'apt');
  for (const part of ['lists/partial', 'archives/partial']) mkdirSync(join(apt, part), { recursive: true });
  const [mirror] = run('apt-get', ['indextargets', '--format', '$(SITE)', 'Origin: Debian']).split('\n');
  writeFileSync(join(apt, 'sources.list'), `deb ${mirror} ${suite} main\n`);
  const settings = {
    'Dir::Etc::SourceList': join(apt, 'sources.list'),
    'Dir::Etc::SourceParts': '/dev/null',
    'Dir::State::Lists': join(apt, 'lists'),
    'Dir::Cache': apt,
    'APT::Architecture': architecture,
    'APT::Architectures': architecture,
    'APT::Sandbox::User': 'root',
  };
  const options = Object.entries(settings).flatMap(([key, value]) => ['-o', `${key}=${value}`]);
  run('apt-get', [...options, 'update'], { cwd: apt });
  run('apt-get', [...options, 'download', ...packages], { cwd: apt });
  for (const file of readdirSync(apt))
    if (file.endsWith('.deb')) run('dpkg-deb', ['--extract', join(apt, file), folder]);
  rmSync(apt, { recursive: true });
}

/** A folder of CACHE that is filled the first time it is asked for. */
export function once(name, fill) {
  const folder = join(CACHE, name);
  if (existsSync(folder)) return folder;
  console.log(`Preparing ${name}`);
  const unfinished = `${folder}.unfinished`;
  rmSync(unfinished, { recursive: true, force: true });
  mkdirSync(unfinished, { recursive: true });
  fill(unfinished);
  renameSync(unfinished, folder);
  return folder;
}

export function run(command, args, options = {}) {
  return execFileSync(command, args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'], ...options });
}

const RUST_SOURCES = 'lib/rustlib/src/rust';
