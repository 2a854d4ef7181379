// npm installs a second copy of the package if a dependency asks for another version. Such copies
// share only public interfaces, and what would need more is refused.
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { copyFileSync, mkdirSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { buildSync } from 'esbuild';

const ROOT = join(import.meta.dirname, '../..');
const PREVIOUS_RELEASE = '93f88b32';

const SCENARIOS = {
  service: 'a service and its client work on the nodes of the other copy',
  codec: 'a codec reads bytes with the reader of the other copy',
  batched: 'batched() handles the calls of the other copy',
  nodes: 'a node joins and leaves a cluster of the other copy',
};

const hasHistory = spawnSync('git', ['cat-file', '-e', PREVIOUS_RELEASE], { cwd: ROOT }).status === 0;
const skip = !hasHistory && `needs the commit ${PREVIOUS_RELEASE}: run git fetch --unshallow`;

describe('this version and the previous release in one process', { skip }, () => {
  let previous = '';

  before(() => {
    previous = mkdtempSync(join(tmpdir(), 'rpcnet-previous-'));
    execFileSync('git', ['archive', '--output', join(previous, 'sources.tar'), PREVIOUS_RELEASE], { cwd: ROOT });
    execFileSync('tar', ['-xf', 'sources.tar'], { cwd: previous });
    symlinkSync(join(ROOT, 'node_modules'), join(previous, 'node_modules'), 'junction');
    execFileSync(process.execPath, ['scripts/build.mjs'], { cwd: previous });
  });
  after(() => rmSync(previous, { recursive: true, force: true }));

  for (const [scenario, title] of Object.entries(SCENARIOS)) {
    it(`${title}, which is older`, () => checkScenario(previous, ROOT, scenario));
    it(`${title}, which is newer`, () => checkScenario(ROOT, previous, scenario));
  }

  it('register refuses threaded() of the older copy, and says to install one copy', () =>
    checkScenario(ROOT, previous, 'threaded'));

  it('a bundle passes its deadline to a thread of the installed copy, which is older', (t) =>
    checkBundle(t, ROOT, previous));
  it('a bundle passes its deadline to a thread of the installed copy, which is newer', (t) =>
    checkBundle(t, previous, ROOT));
});

function checkScenario(applicationCopy, dependencyCopy, scenario) {
  const args = [join(ROOT, 'test/support/two-copies/main.mjs'), applicationCopy, dependencyCopy, scenario];
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8', timeout: 60_000 });
  assert.deepEqual({ status, stdout }, { status: 0, stdout: 'done\n' }, stderr);
  // The library logs some internal errors and carries on, so a missing member may show only here.
  assert.doesNotMatch(stderr, /TypeError|is not a function/);
}

function checkBundle(t, bundledCopy, installedCopy) {
  const folder = mkdtempSync(join(tmpdir(), 'rpcnet-bundle-'));
  t.after(() => rmSync(folder, { recursive: true }));
  const source = join(folder, 'thread-deadline.mjs');
  const outfile = join(folder, 'bundle.mjs');
  copyFileSync(join(ROOT, 'test/support/threaded/thread-deadline.mjs'), source);
  mkdirSync(join(folder, 'node_modules'));
  symlinkSync(installedCopy, join(folder, 'node_modules/rpcnet'), 'junction');
  const alias = { rpcnet: join(bundledCopy, 'dist/index.js') };
  buildSync({ entryPoints: [source], outfile, alias, bundle: true, platform: 'node', format: 'esm' });
  const remainingMs = Number(execFileSync(process.execPath, [outfile], { encoding: 'utf8', timeout: 60_000 }));
  assert.ok(remainingMs > 0 && remainingMs < 35_000, `${remainingMs}`);
}
