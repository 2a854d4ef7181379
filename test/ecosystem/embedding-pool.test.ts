import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { before, describe, it } from 'node:test';
import { REPOSITORY, readDocument } from '../unit/docs/markdown.ts';
import { shell } from './shell.ts';

const FOLDER = join(REPOSITORY, 'examples/embedding-pool');

describe('examples/embedding-pool', () => {
  before(() => void shell('npm ci --ignore-scripts --no-fund --no-audit', FOLDER));

  it('compiles', () => void shell('npx tsc -p examples/embedding-pool'));

  it('has a lock file without download addresses', () => {
    assert.doesNotMatch(readDocument('examples/embedding-pool/package-lock.json'), /"resolved": "https?:/);
  });

  it('survives a killed worker, and returns the vectors of the model called directly', (t) => {
    const { status, stdout, stderr } = spawnSync('npm start --silent', {
      cwd: FOLDER,
      shell: true,
      encoding: 'utf8',
      timeout: 400_000,
    });
    if (stderr.includes('The model could not be downloaded')) return t.skip(stderr.trim());
    assert.equal(status, 0, stdout + stderr);
    assert.equal(stdout, /\$ npm start\n([^`]*)/.exec(readDocument('examples/embedding-pool/README.md'))?.[1]);
  });
});
