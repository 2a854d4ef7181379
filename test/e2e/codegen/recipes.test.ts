import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { chmodSync, rmSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { definitionOf, generatorProject, writeIn } from '../../support/generator-project.ts';
import { codeBlocks, readDocument, sectionOf } from '../../unit/docs/markdown.ts';

const document = readDocument('docs/reference/generator.md');

/** The first block of a section in a language, as it stands in the document. */
function blockOf(heading: string, language: string): string {
  const [block] = codeBlocks(sectionOf(document, heading), language);
  assert.ok(block !== undefined, `${heading} has no ${language}`);
  return block;
}

/** A command `rpcnet-gen` in a project that runs the sources, as npm would link it. */
function linkCommand(cwd: string): void {
  const command = fileURLToPath(new URL('../../../src/cli/rpcnet-gen.ts', import.meta.url));
  const path = join(cwd, 'node_modules/.bin/rpcnet-gen');
  writeIn(
    cwd,
    'node_modules/.bin/rpcnet-gen',
    `#!/bin/sh\nexec '${process.execPath}' --import '${import.meta.resolve('../../support/load-typescript.mjs')}' '${command}' "$@"\n`,
  );
  chmodSync(path, 0o755);
}

function npmRun(cwd: string, script: string): { readonly status: number | null; readonly output: string } {
  const { status, stdout, stderr, error } = spawnSync('npm', ['run', '--silent', script], {
    cwd,
    encoding: 'utf8',
    env: {
      ...process.env,
      PATH: `${join(process.execPath, '..')}${delimiter}${process.env.PATH}`,
      npm_config_update_notifier: 'false',
    },
  });
  assert.ifError(error);
  return { status, output: `${stdout}${stderr}` };
}

test('the npm scripts of the documentation generate before a build and check in CI', () => {
  const scripts = JSON.parse(blockOf('npm scripts', 'json')).scripts as Record<string, string>;
  // The compiler is no part of this test: that the code is there when it would begin is.
  const cwd = generatorProject({
    'package.json': JSON.stringify({ type: 'module', scripts: { ...scripts, build: 'node build.mjs' } }),
    'build.mjs':
      "import { existsSync } from 'node:fs';\nconsole.log(existsSync('src/generated/compute/index.ts') ? 'built' : 'too early');\n",
    'rpcnet.config.json': blockOf('Configuration file', 'json'),
    'src/compute.rpc.ts': definitionOf('ComputeService'),
    'src/legacy/old.rpc.ts': 'not typescript',
  });
  linkCommand(cwd);
  const build = npmRun(cwd, 'build');
  assert.deepEqual([build.status, build.output.trim().split('\n').at(-1)], [0, 'built']);
  assert.equal(npmRun(cwd, 'check:generated').status, 0);
  writeIn(cwd, 'src/compute.rpc.ts', definitionOf('ComputeService', 'taskId: number'));
  const check = npmRun(cwd, 'check:generated');
  assert.equal(check.status, 1);
  assert.match(check.output, /^stale: src\/generated\/compute\/types\.ts$/mu);
});

test('the .mjs configuration of the documentation is one', () => {
  const cwd = generatorProject({
    'rpcnet.config.mjs': blockOf('Configuration file', 'js'),
    'definitions/compute.rpc.ts': definitionOf('ComputeService'),
  });
  linkCommand(cwd);
  const run = (env: NodeJS.ProcessEnv): readonly string[] =>
    spawnSync(join(cwd, 'node_modules/.bin/rpcnet-gen'), {
      cwd,
      encoding: 'utf8',
      env: { ...process.env, ...env },
    }).stdout.split('\n');
  assert.ok(run({ CLIENT: '0' }).includes('src/generated/compute/server.ts'));
  rmSync(join(cwd, 'src'), { recursive: true });
  assert.ok(!run({ CLIENT: '1' }).includes('src/generated/compute/server.ts'));
});
