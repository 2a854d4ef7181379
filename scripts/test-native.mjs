// Builds the QUIC engine from its sources and tests it, and the QUIC transport on it: `npm run test:native`. The other tests use the binary in
// native/prebuilds. CI runs this too, so it says what it skips where Rust or its packages cannot be had.
import { spawnSync } from 'node:child_process';
import { copyFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { CACHE, once, run } from './native/cross-tools.mjs';
import { fetchQuinn, patchQuinn } from './native/patched-quinn.mjs';
import { hashOfSources, NATIVE } from './native/sources.mjs';

/** Quick to build; the published binaries are optimized. */
const env = {
  ...process.env,
  CARGO_TARGET_DIR: join(CACHE, 'target-for-tests'),
  CARGO_PROFILE_RELEASE_LTO: 'false',
  CARGO_PROFILE_RELEASE_CODEGEN_UNITS: '16',
  CARGO_PROFILE_RELEASE_OPT_LEVEL: '0',
  CARGO_NET_RETRY: '1',
  CARGO_HTTP_TIMEOUT: '20',
};

const obstacle = prepare();
if (obstacle !== undefined) {
  console.log(`Skipped building and testing the QUIC engine from its sources: ${obstacle}`);
  process.exit(0);
}

// The tests use real sockets and timers, so only the build may run at a low priority beside other work.
if (process.argv.includes('--build-only')) {
  for (const step of [['test', '--no-run'], ['build']])
    run('cargo', [...step, '--release', '--lib', '--offline'], { cwd: NATIVE, env, stdio: 'inherit' });
  process.exit(0);
}

// Sources that were built on this machine before are not built again.
const folder = once(`engine-${hashOfSources({ withTests: true }).slice(0, 16)}`, (target) => {
  run('cargo', ['test', '--release', '--lib', '--offline'], { cwd: NATIVE, env, stdio: 'inherit' });
  run('cargo', ['build', '--release', '--lib', '--offline'], { cwd: NATIVE, env, stdio: 'inherit' });
  const library = { darwin: 'librpcnet_quic.dylib', win32: 'rpcnet_quic.dll' }[process.platform] ?? 'librpcnet_quic.so';
  copyFileSync(join(env.CARGO_TARGET_DIR, 'release', library), join(target, 'engine.node'));
});

const tests = ['scripts/run-tests.mjs', 'integration', '--', 'transports/quic.test'];
const { status } = spawnSync(process.execPath, tests, {
  cwd: join(NATIVE, '..'),
  env: { ...process.env, RPCNET_QUIC_ENGINE: join(folder, 'engine.node') },
  stdio: 'inherit',
});
process.exit(status ?? 1);

/** Fetches the Rust packages. Returns why the engine cannot be built here, if it cannot. */
function prepare() {
  const needed = /^rust-version = "1\.(\d+)"$/m.exec(readFileSync(join(NATIVE, 'Cargo.toml'), 'utf8'))[1];
  const installed = /^rustc 1\.(\d+)/.exec(spawnSync('rustc', ['--version'], { encoding: 'utf8' }).stdout ?? '')?.[1];
  if (installed === undefined) return 'Rust is not installed';
  if (Number(installed) < Number(needed)) return `it needs Rust 1.${needed}, and 1.${installed} is installed`;
  const options = { env, timeout: 120_000, stdio: 'pipe' };
  try {
    patchQuinn(fetchQuinn(options));
    run('cargo', ['fetch', '--locked'], { ...options, cwd: NATIVE });
  } catch (error) {
    if (!isRegistryUnavailable(error)) throw error;
    return `its Rust packages cannot be fetched (${/^error.*/m.exec(error.stderr)?.[0] ?? 'no answer'})`;
  }
  return undefined;
}

/** Any other failure of cargo, such as a wrong checksum or an outdated lock file, must fail the tests. */
function isRegistryUnavailable({ code, stderr }) {
  if (/checksum/.test(stderr)) return false;
  return (
    code === 'ETIMEDOUT' ||
    /failed to download|download of .* failed|failed to fetch|HTTP (request|response)|offline mode/.test(stderr)
  );
}
