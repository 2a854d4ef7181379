import assert from 'node:assert/strict';
import { execSync } from 'node:child_process';
import { describe, it } from 'node:test';
import { generatorProject } from '../support/generator-project.ts';

const BUILD = `import { cpSync, rmSync } from 'node:fs';
import { buildIfChanged } from '${import.meta.resolve('../../scripts/build-stamp.mjs')}';
await buildIfChanged(() => {
  rmSync('dist', { recursive: true, force: true });
  cpSync('src', 'dist', { recursive: true });
  console.log('built');
});`;

describe('the build', () => {
  it('runs again exactly when an input or dist has changed', () => {
    const cwd = generatorProject({ 'scripts/build.mjs': BUILD, 'src/a.ts': 'a', 'src/deep/b.ts': 'b' });
    for (const [change, builds] of [
      ['true', true],
      ['touch src/a.ts README.md', false],
      ['printf c > src/a.ts', true],
      ['mv src/deep/b.ts src/deep/c.ts', true],
      ['rm src/deep/c.ts', true],
      ['echo {} > tsconfig.json', true],
      ['rm dist/a.ts', true],
      ['true', false],
    ])
      assert.equal(
        String(execSync(`${change} && '${process.execPath}' scripts/build.mjs`, { cwd })).includes('built'),
        builds,
        change,
      );
  });
});
