import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { after, before, describe, it } from 'node:test';
import { GUIDE_PAGES, GuideReader } from '../support/guide-reader.ts';

const missing = ['curl', 'git'].find((program) => spawnSync(program, ['--help']).error !== undefined);

describe('a reader who follows the guide in one project', { skip: missing && `${missing} is not installed` }, () => {
  let reader: GuideReader;

  before(async () => {
    reader = await GuideReader.create();
  });

  after(() => reader.project.close());

  for (const page of GUIDE_PAGES) it(`sees what ${page} shows`, () => reader.follow(page));

  it('has left out only the commands that test/ecosystem covers', () => {
    assert.deepEqual(reader.skipped, [
      'npm install --save-dev vite',
      'npx vite page',
      'docker compose --profile monitoring up --build',
    ]);
  });
});
