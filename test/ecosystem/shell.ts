import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { REPOSITORY } from '../unit/docs/markdown.ts';

/** Where `npm run test:group -- ecosystem` installs other people's tools. */
export const TOOLS: string = join(REPOSITORY, 'scripts/ecosystem/node_modules');

/** Loads one of those packages. The caller states its type, because it is not installed when `npm test` checks types. */
export function loadTool<T>(name: string): T {
  return createRequire(`${TOOLS}/`)(name) as T;
}

/** Runs a command line and returns all that it printed. @throws AssertionError with the same when it fails */
export function shell(command: string, cwd: string = REPOSITORY): string {
  // With it, a test runner that is started here would take itself for a part of this one.
  const { NODE_TEST_CONTEXT: _, ...env } = process.env;
  const { status, stdout, stderr } = spawnSync(command, { cwd, env, shell: true, encoding: 'utf8', timeout: 300_000 });
  assert.equal(status, 0, `${command}\n${stdout}${stderr}`);
  return stdout + stderr;
}

/** Skips a test where a program is not installed. CI installs them all, so it skips nothing. */
export function needs(program: string): { readonly skip: string | false } {
  const isMissing = spawnSync(`command -v ${program}`, { shell: true }).status !== 0;
  return { skip: isMissing && process.env.CI === undefined && `${program} is not installed: see .ci/run` };
}
