import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { describe, it } from 'node:test';
import { generatorProject } from '../support/generator-project.ts';
import { readDocument } from '../unit/docs/markdown.ts';

const VERSIONED = [
  'docs/how-to/install.md',
  'examples/embedding-pool/package-lock.json',
  'package-lock.json',
  'package.json',
  'src/base/util/version.ts',
];

/** Returns what runs a command in a repository with this changelog. */
function repository(changelog: string) {
  const files = Object.fromEntries([...VERSIONED, 'scripts/version.mjs'].map((path) => [path, readDocument(path)]));
  const cwd = generatorProject({ ...files, 'CHANGELOG.md': changelog });
  const env = { ...process.env, GIT_CONFIG_GLOBAL: '/dev/null' };
  const run = (command: string) => spawnSync(command, { cwd, env, shell: true, encoding: 'utf8' });
  run(
    'git init && git config user.name Test && git config user.email test@example.com && git add . && git commit -m Test',
  );
  return run;
}

describe('npm version', () => {
  it('commits and tags the version in all its places, and the workflow finds its notes', () => {
    const run = repository('# Changelog\n\n## Unreleased\n\n### Pools\n\n- New\n\n## 0.1.0\n\n- Old\n');
    assert.equal(run('npm version 77.1.0').status, 0);
    assert.equal(run('git describe && git status --short').stdout, 'v77.1.0\n');
    assert.deepEqual(run('git grep -lF 77.1.0').stdout.trim().split('\n'), ['CHANGELOG.md', ...VERSIONED]);
    const [notes] = /awk .* CHANGELOG\.md/.exec(readDocument('.github/workflows/release.yml')) ?? [];
    assert.equal(run(`GITHUB_REF_NAME=v77.1.0; ${notes}`).stdout.trim(), '### Pools\n\n- New');
  });

  for (const changelog of ['## 0.1.0\n\n- Old\n', '## Unreleased\n\n## 0.1.0\n\n- Old\n'])
    it(`changes nothing with the changelog ${JSON.stringify(changelog)}`, () => {
      const run = repository(changelog);
      assert.match(run('npm version minor').stderr, /CHANGELOG\.md lacks a section "## Unreleased"/);
      assert.equal(run('git status --short && git tag').stdout, '');
    });
});
