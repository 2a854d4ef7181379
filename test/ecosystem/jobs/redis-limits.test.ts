import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { DURABLE } from './redis-server.ts';
import { ACME, collect, indexesOf, LIMITED, run, startScene, statesOf, TOGETHER, until } from './scene.ts';

describe('a Redis with limits', TOGETHER, () => {
  it('runs jobs for a user without the right to use channels', LIMITED, async (t) => {
    const scene = await startScene(t, { redis: DURABLE });
    await scene.worker();
    await scene.redis.use((client) =>
      client.call('ACL', 'SETUSER', 'app', 'on', '>p@ss', '~*', '+@all', 'resetchannels'),
    );
    const jobs = scene.jobs('count', { redis: scene.redis.url.replace('//', '//app:p%40ss@') });
    const { id } = await jobs.submit({ name: 'a', parts: 3, ms: 50 }, ACME);
    assert.deepEqual(indexesOf(await collect(jobs.watch(id, { ...ACME, timeoutMs: 60_000 }))), [0, 1, 2]);
  });

  it('refuses jobs before it is full, so that it can still run those that wait', LIMITED, async (t) => {
    const scene = await startScene(t, { redis: [...DURABLE, '--maxmemory', '6mb'] });
    const jobs = scene.jobs('charge', { runs: false });
    const accepted = [];
    let refusal: Error | undefined;
    // Ever smaller requests fill the last of the memory.
    for (const size of [200_000, 10_000, 0])
      try {
        for (;;) accepted.push(await jobs.submit({ name: 'a', padding: 'x'.repeat(size) }, ACME));
      } catch (error) {
        refusal = error;
      }
    // The connections and scripts of a new runner need memory too.
    scene.jobs('charge');
    await scene.worker();
    await until(async () => new Set(await statesOf(jobs, accepted)), new Set(['succeeded']));
    assert.equal(refusal.code, 'RESOURCE_EXHAUSTED');
    assert.match(refusal.message, /maxmemory/);
    assert.equal(await run(jobs, { name: 'b' }), 'done b');
  });

  it("is named in the log when it refuses a running job's result, which is stored later", LIMITED, async (t) => {
    const scene = await startScene(t, { redis: DURABLE });
    await scene.worker();
    const jobs = scene.jobs('charge');
    const { id } = await jobs.submit({ name: 'a', waits: true }, ACME);
    await until(() => scene.starts().length, 1);
    await scene.redis.use((client) => client.config('SET', 'maxmemory', '1'));
    scene.release();
    await until(() => scene.log.some((line) => /the Redis of the jobs has failed.*OOM/.test(line)));
    await scene.redis.use((client) => client.config('SET', 'maxmemory', '0'));
    assert.deepEqual([await jobs.result(id, ACME), scene.starts().length], ['done a', 1]);
  });
});
