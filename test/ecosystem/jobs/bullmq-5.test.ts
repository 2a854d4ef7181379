// Repeats the tests that use Redis with BullMQ 5 and ioredis 5, from scripts/ecosystem. Alone, those
// files use the repository's own versions, or the ones in the folder that RPCNET_BULLMQ names.
// bullmq-5-faults.test.ts has the others, so that neither file comes near the time limit.
import './choose-bullmq-5.ts';
import './methods.test.ts';
import './records.test.ts';
import './queue.test.ts';
import './http.test.ts';
import './users.test.ts';
import './submissions.test.ts';
import './pauses.test.ts';
import './retry.test.ts';
import './follow.test.ts';
import './statuses.test.ts';
import './redis-settings.test.ts';
import './redis-limits.test.ts';
import './metrics.test.ts';
import './stored-format.test.ts';
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { REPOSITORY } from '../../unit/docs/markdown.ts';
import { PROJECT } from './installed.ts';

describe('the tests of jobs', () => {
  it('cover the major versions 5 and 6 of BullMQ and ioredis', () => {
    for (const name of ['bullmq', 'ioredis']) {
      const majorIn = (folder: string): number =>
        Number.parseInt(
          JSON.parse(readFileSync(join(folder, 'node_modules', name, 'package.json'), 'utf8')).version,
          10,
        );
      assert.deepEqual([PROJECT, REPOSITORY].map(majorIn), [5, 6], name);
    }
  });
});
