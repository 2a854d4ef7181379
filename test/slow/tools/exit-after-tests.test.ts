import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { generatorProject } from '../../support/generator-project.ts';
import { REPOSITORY } from '../../unit/docs/markdown.ts';

const LEAKING = `import { createServer } from 'node:net';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { expectText } from '${import.meta.resolve('../../../src/base/errors/expect.ts')}';
await sleep(300);
describe('a suite', () => {
  it('leaves a server open', () => {
    createServer().listen(0, '127.0.0.1');
    expectText('the assertion', 5);
  });
});
it('runs after that', () => sleep(600));
`;

const SLOW_CLEANUP = `import { after, it } from 'node:test';
after(() => {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2_100);
  setTimeout(() => undefined, 10);
});
it('passes', () => undefined);
`;

describe('the runner of the tests', () => {
  it('does not take a slow cleanup for a leak', () => {
    const cwd = generatorProject({ 'test/own/slow.test.ts': SLOW_CLEANUP });
    for (const path of ['scripts', 'test/support']) symlinkSync(join(REPOSITORY, path), join(cwd, path));
    const env = { ...process.env, NODE_TEST_CONTEXT: undefined, RPCNET_TEST_EXIT_MS: '2000' };
    const { status, stdout } = spawnSync(process.execPath, ['scripts/run-tests.mjs', 'own'], {
      cwd,
      env,
      encoding: 'utf8',
    });
    assert.equal(status, 0, stdout);
  });

  for (const group of ['own', 'integration'])
    it(`ends a file of the group ${group} whose failing test has left a server open, and reports that test`, () => {
      const cwd = generatorProject({ [`test/${group}/leaking.test.ts`]: LEAKING });
      for (const path of ['scripts', 'test/support']) symlinkSync(join(REPOSITORY, path), join(cwd, path));
      const env = { ...process.env, NODE_TEST_CONTEXT: undefined, RPCNET_TEST_EXIT_MS: '200' };
      const { status, stdout } = spawnSync(process.execPath, ['scripts/run-tests.mjs', group], {
        cwd,
        env,
        encoding: 'utf8',
        timeout: 60_000,
      });
      assert.equal(status, 1);
      assert.match(
        stdout,
        /FAILED leaves a server open.*the assertion.*src\/base\/errors\/expect\.ts:\d+.*\n1 passed/s,
      );
    });
});
