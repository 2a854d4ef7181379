import assert from 'node:assert/strict';
import { cpSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { REPOSITORY } from '../../unit/docs/markdown.ts';
import { generated } from './installed.ts';
import { ACME, ADA, ADMIN, collect, follow, isAdmin, LIMITED, startScene, TOGETHER, until } from './scene.ts';

const FROZEN = join(REPOSITORY, 'test/released/jobs-format-1');
const read = (name: string): string => readFileSync(join(FROZEN, name), 'utf8');

/** The statuses that the release has listed, with the error that it has only thrown. */
function readFrozenStatuses() {
  const [waiting, failed, succeeded] = JSON.parse(read('list.json'));
  return [
    waiting,
    { ...failed, error: { message: 'ArchiveService failed: damaged', details: { kind: 'damaged', page: 2n } } },
    succeeded,
  ];
}

async function restoreFrozenJobs(scene): Promise<void> {
  // Each character of a value stands for one byte.
  const commands = JSON.parse(read('redis.json'));
  await scene.redis.use(async (client) => {
    for (const [name, ...values] of commands)
      await client.call(name, ...values.map((value) => Buffer.from(value, 'latin1')));
  });
  cpSync(join(FROZEN, 'files'), scene.uploads, { recursive: true });
}

describe('the stored jobs of format 1', TOGETHER, () => {
  for (const [what, field] of [
    ['their own definition', ''],
    ['a compatible definition', 'level?: number '],
  ])
    it(`open with ${what}, and the waiting one runs`, LIMITED, async (t) => {
      const scene = await startScene(t, { redis: [] });
      await restoreFrozenJobs(scene);
      const definition = read('archive.rpc.ts').replace('note?: string }', `note?: string; ${field}}`);
      const { archiveMethods, archiveService } = await generated('archive', definition);
      const jobs = scene.jobs(archiveMethods.convert, { prefix: undefined });

      const [waiting, failed, succeeded] = await jobs.list(ACME);
      assert.deepEqual([waiting, failed, succeeded], readFrozenStatuses());
      assert.deepEqual(await collect(jobs.watch(succeeded.id, ACME)), [
        { page: 1n, text: 'first' },
        { page: 2n, text: 'Grüße' },
      ]);
      const watcher = follow(jobs.watch(failed.id, ACME));
      assert.deepEqual((await watcher.ended).details, { kind: 'damaged', page: 2n });
      assert.deepEqual(watcher.items, [{ page: 1n, text: 'first' }]);
      const file = new Blob(['the waiting file']);
      assert.deepEqual(await jobs.submit({ title: { name: 'waiting' } }, { ...ACME, key: 'waiting', file }), waiting);

      async function* convert({ name }, file, { tenant, user, metadata }) {
        yield {
          page: 1n,
          text: [name, Buffer.concat(await collect(file)), tenant, user.id, metadata.locale].join(', '),
        };
      }
      await scene.worker({ service: archiveService({ convert }) });
      assert.deepEqual(await jobs.result(waiting.id, ACME), {
        page: 1n,
        text: 'waiting, the waiting file, acme, ada, en',
      });
      await until(() => scene.files(), []);
    });

  it('open by id for a user, but are listed only for one who sees all jobs', LIMITED, async (t) => {
    const scene = await startScene(t, { redis: [] });
    await restoreFrozenJobs(scene);
    const { archiveMethods } = await generated('archive', read('archive.rpc.ts'));
    const jobs = scene.jobs(archiveMethods.convert, { prefix: undefined, seesAllJobs: isAdmin });
    const frozen = readFrozenStatuses();
    for (const status of frozen) assert.deepEqual(await jobs.status(status.id, ADA), status);
    assert.deepEqual(await jobs.result(frozen.at(-1).id, ADA), { page: 2n, text: 'Grüße' });
    assert.deepEqual(await jobs.list(ADA), []);
    assert.deepEqual(await jobs.list(ADMIN), frozen);
  });
});
