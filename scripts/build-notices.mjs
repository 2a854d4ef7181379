// npm run build:notices: writes THIRD-PARTY-NOTICES.txt, with the licenses of everything that is linked into the binaries of the QUIC engine, or bundled into
// the certificate library. It reads the former from the sources that `npm run build:native -- --all` compiles, and needs the same tools.
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { bundleX509 } from './bundle.mjs';
import { prepareCrossTools, RUST, run, ZIG } from './native/cross-tools.mjs';
import { fetchQuinn, patchQuinn } from './native/patched-quinn.mjs';
import { hashOfLockFile, NATIVE } from './native/sources.mjs';

/** One for each system: neither the processor nor the C library adds a crate. */
const TARGETS = ['x86_64-unknown-linux-gnu', 'aarch64-apple-darwin', 'x86_64-pc-windows-gnullvm'];
/** The dependencies of Rust's standard library on these systems: see its std/Cargo.toml. */
const STD_CRATES =
  'addr2line adler2 cfg-if foldhash gimli hashbrown libc memchr miniz_oxide object rustc-demangle'.split(' ');
/** The licenses of the standard library itself: of its code, its Unicode tables, and its compiler-builtins. */
const STD_LICENSES = ['MIT', 'Apache-2.0', 'Unicode-3.0', 'LLVM-exception'];
/** What the linker adds, and where zig has its license. */
const LINKER_PARTS = {
  "zig's compiler runtime": 'LICENSE',
  'LLVM libunwind': 'lib/libunwind/LICENSE.TXT',
  'the mingw-w64 runtime (Windows)': 'lib/libc/mingw/COPYING',
  'the startup code of musl (Linux with musl)': 'lib/libc/musl/COPYRIGHT',
};

patchQuinn(fetchQuinn());
const env = prepareCrossTools();
const standardTexts = join(run('rustc', ['--print', 'sysroot']).trim(), 'share/doc/rust/licenses');
writeFileSync(
  join(NATIVE, '../THIRD-PARTY-NOTICES.txt'),
  format([...engineCrates(), ...standardLibrary(), ...linkerParts(), ...(await bundledPackages())]),
);

/** Macros and build scripts run in the compiler, and are not linked. */
function engineCrates() {
  const targets = TARGETS.map((target) => `--target=${target}`);
  const tree = run(
    'cargo',
    ['tree', '--locked', '--quiet', '--edges=normal,no-proc-macro', '--prefix=none', ...targets],
    { cwd: NATIVE },
  );
  const linked = new Set(tree.split('\n').map((line) => line.split(' ', 2).join(' ')));
  return cratesOf(NATIVE)
    .filter(({ name, version }) => linked.has(`${name} v${version}`))
    .map(toPart);
}

/** Has cargo download the dependencies of the package in a folder, and returns their descriptions. */
function cratesOf(cwd) {
  const { packages, resolve } = JSON.parse(
    run('cargo', ['metadata', '--format-version=1', '--quiet'], { cwd, maxBuffer: 2 ** 26 }),
  );
  return packages.filter(({ id }) => id !== resolve.root);
}

function toPart(crate) {
  return { name: `${crate.name} ${crate.version} (${crate.license})`, texts: textsOf(crate) };
}

/** Some crates name their license but are published without its text. */
function textsOf({ name, license, authors, manifest_path }) {
  const texts = licensesIn(dirname(manifest_path));
  if (texts.length > 0) return texts;
  if (license !== 'MIT' || authors.length === 0)
    throw new Error(`${name} has no license file, and is under ${license}: add its text here`);
  return [standardText('MIT', authors.join(', '))];
}

/** Its crates come from the registry, because Debian removes their license files from its copy of the sources. */
function standardLibrary() {
  const library = join(run('rustc', ['--print', 'sysroot'], { env }).trim(), 'lib/rustlib/src/rust/library');
  const locked = [...readFileSync(join(library, 'Cargo.lock'), 'utf8').matchAll(/^name = "(.+)"\nversion = "(.+)"$/gm)];
  const dependencies = locked
    .filter(([, name]) => STD_CRATES.includes(name))
    .map(([, name, version]) => `${name} = { version = "=${version}", default-features = false }\n`);
  const folder = join(NATIVE, 'target/std-crates');
  mkdirSync(folder, { recursive: true });
  const manifest = '[package]\nname = "std-crates"\nedition = "2024"\n[lib]\npath = "none.rs"\n[dependencies]\n';
  writeFileSync(join(folder, 'Cargo.toml'), manifest + dependencies.join(''));
  const holders = 'The Rust Project Developers, Alex Crichton, The Crossbeam Project Developers';
  const texts = STD_LICENSES.map((license) => standardText(license, holders));
  return [{ name: `the standard library of Rust ${RUST}`, texts }, ...cratesOf(folder).map(toPart)];
}

function linkerParts() {
  const zig = dirname(env.CARGO_ZIGBUILD_ZIG_PATH);
  return Object.entries(LINKER_PARTS).map(([name, path]) => ({ name, texts: [readFileSync(join(zig, path), 'utf8')] }));
}

async function bundledPackages() {
  const { packages } = await bundleX509();
  return packages.map(({ name, version, license, folder }) => {
    const texts = licensesIn(folder);
    if (texts.length === 0) throw new Error(`${name} has no license file, and is under ${license}: add its text here`);
    return { name: `${name} ${version} (${license}), in dist/chunks/x509.cjs`, texts };
  });
}

/** Also those in subfolders, where a crate keeps code of others, but not those of nested npm packages. */
function licensesIn(folder) {
  const entries = readdirSync(folder, { recursive: true, withFileTypes: true });
  const files = entries.filter(
    (entry) => entry.isFile() && /^(?:licen[cs]e|copying|copyright|notice)(?!.*\.rs$)/i.test(entry.name),
  );
  const paths = files.map((file) => join(file.parentPath, file.name)).sort();
  return paths
    .filter((path) => !path.startsWith(join(folder, 'node_modules')))
    .map((path) => readFileSync(path, 'utf8'));
}

function standardText(license, holders) {
  return readFileSync(join(standardTexts, `${license}.txt`), 'utf8').replace('<year> <copyright holders>', holders);
}

/** Each text is printed once, below the names of all parts that have it. */
function format(parts) {
  const sections = new Map();
  for (const { name, texts } of parts) {
    for (const text of texts) {
      const words = text.trim().replace(/\s+/g, ' ');
      if (!sections.has(words))
        sections.set(words, { names: new Set(), text: text.replace(/[ \t\r]+$/gm, '').replace(/^\n+|\n+$/g, '') });
      sections.get(words).names.add(name);
    }
  }
  const rule = '='.repeat(80);
  const head = `The binaries in native/prebuilds, and dist/chunks/x509.cjs, contain the software below.
quinn-proto is modified: native/README.md lists the changes. The live page contains
lit-html, whose license is dist/page/lit-html.LICENSE.

Written by npm run build:notices for Rust ${RUST}, zig ${ZIG} and the Cargo.lock with the SHA-256
${hashOfLockFile()}.
`;
  return [
    head,
    ...Array.from(sections.values(), ({ names, text }) => `${[rule, ...names, rule].join('\n')}\n\n${text}\n`),
  ].join('\n');
}
