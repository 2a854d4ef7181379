import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { PassThrough } from 'node:stream';
import { describe, it } from 'node:test';
import { library, PROJECT } from './installed.ts';
import { ACME, collect, follow, indexesOf, LIMITED, range, startScene, statesOf, TOGETHER, until } from './scene.ts';

const { resume } = library;

const SHORT_GRACE = { graceMs: 200 };

/** Begins to close `node`, and keeps it draining until the returned function is called. */
async function beginDrain(node): Promise<() => Promise<void>> {
  let endDrain: (() => void) | undefined;
  node.server.onClose(() => new Promise<void>((resolve) => (endDrain = resolve)));
  const closed = node.close({ graceMs: 100_000 });
  await until(() => endDrain !== undefined);
  return () => {
    endDrain();
    return closed;
  };
}

/** Starts a runner, waits until it runs the job, and kills it during its grace period. */
async function killDuringShutdown(scene, methodName: string, id: string): Promise<void> {
  const runCount = scene.starts().length;
  const runner = await scene.spawn('gateway', { methods: [methodName] });
  await until(() => scene.starts().length, runCount + 1);
  runner.child.kill('SIGTERM');
  const key = scene.keyOf(library.studio.methods[methodName], id);
  const readRecord = async () => JSON.parse(await scene.redis.call('HGET', key, 'record'));
  // A runner announces its shutdown with its next write. It stops its gateway at the same moment.
  await until(() =>
    fetch(runner.url).then(
      () => false,
      () => true,
    ),
  );
  const { beatAt } = await readRecord();
  await until(async () => (await readRecord()).beatAt > beatAt);
  await runner.kill();
}

describe('a runner that is killed during its shutdown', TOGETHER, () => {
  it('does not count as a crash of a job that is safe to repeat', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const jobs = scene.jobs('render', { runs: false });
    const { id } = await jobs.submit({ name: 'a', waits: true }, ACME);
    for (const _ of range(3)) await killDuringShutdown(scene, 'render', id);
    scene.release();
    assert.equal(await scene.jobs('render').result(id, ACME), 'done a');
  });

  it('counts as one after seven such kills, and the job is given up with the reason', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const jobs = scene.jobs('render', { runs: false });
    const { id } = await jobs.submit({ name: 'a', waits: true }, ACME);
    await scene.changeRecord(scene.keyOf(library.studio.methods.render, id), { sparedKills: 6, losses: 2 });
    for (const _ of range(2)) await killDuringShutdown(scene, 'render', id);
    await assert.rejects(scene.jobs('render').result(id, ACME), { code: 'ABORTED', message: /after 3 crashes/ });
    assert.match(scene.log.join('\n'), new RegExp(`a job failed.*${id}.*after 3 crashes.*its runner was lost`));
  });

  it('does not make a job run twice that is not safe to repeat', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const { id } = await scene.jobs('charge', { runs: false }).submit({ name: 'a', waits: true }, ACME);
    await killDuringShutdown(scene, 'charge', id);
    await assert.rejects(scene.jobs('charge').result(id, ACME), { code: 'ABORTED', message: /cannot be repeated/ });
    assert.equal(scene.starts().length, 1);
  });
});

describe('a closing process', TOGETHER, () => {
  it('does not wait beyond its grace period for a submission whose file never ends', LIMITED, async (t) => {
    const scene = await startScene(t, { redis: [] });
    const node = await scene.join();
    const jobs = scene.jobs('digest', { target: node });
    const file = new PassThrough();
    file.write('The start');
    const submitted = jobs.submit(undefined, { ...ACME, file }).catch((error) => error);
    await until(() => scene.files().length, 1);
    await node.close(SHORT_GRACE);
    // The only client is the one that asks.
    await until(() => scene.redis.info('connected_clients'), '1');
    file.destroy(new Error('The uploader has gone'));
    assert.match((await submitted).message, /The uploader has gone/);
    assert.deepEqual(scene.files(), []);
  });

  it("is not kept waiting by a stalled file once the submission's signal has aborted", LIMITED, async (t) => {
    const scene = await startScene(t);
    const file = new PassThrough();
    const submitted = scene.jobs('digest').submit(undefined, { ...ACME, file, signal: AbortSignal.timeout(500) });
    await assert.rejects(submitted, { code: 'DEADLINE_EXCEEDED' });
    file.end('Too late');
    await until(() => scene.files(), []);
  });

  it('hands back a running job with resume, more often than a job may lose its runner', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const jobs = scene.jobs('count', { runs: false });
    const submitted = await jobs.submit({ name: 'a', parts: 3, pauses: [1] }, ACME);
    for (const deployment of range(4)) {
      const runner = await scene.join();
      scene.jobs('count', { target: runner, resume });
      await until(() => scene.starts().length, deployment + 1);
      await until(async () => (await jobs.status(submitted.id, ACME)).items, 1);
      await runner.close(SHORT_GRACE);
      await until(() => statesOf(jobs, [submitted]), ['waiting']);
    }
    scene.release();
    scene.jobs('count', { resume });
    assert.deepEqual(indexesOf(await collect(jobs.watch(submitted.id, ACME))), range(3));
  });

  it('fails a running job that may not repeat, when its grace period ends', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const runner = await scene.join();
    const { id } = await scene.jobs('charge', { target: runner }).submit({ name: 'a', waits: true }, ACME);
    await until(() => scene.starts().length, 1);
    await runner.close(SHORT_GRACE);
    await assert.rejects(scene.jobs('charge').result(id, ACME), { code: 'ABORTED' });
    assert.equal(scene.starts().length, 1);
  });

  it('hands back a job that waits for a slot without waiting for that slot', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker({ capacity: 1 });
    await scene.jobs('render').submit({ name: 'blocker', waits: true }, ACME);
    await until(() => scene.starts().length, 1);
    const jobs = scene.jobs('charge', { runs: false });
    const runner = scene.jobs('charge');
    const submitted = await jobs.submit({ name: 'a' }, ACME);
    await until(() => statesOf(jobs, [submitted]), ['running']);
    await runner.close();
    assert.deepEqual(await statesOf(jobs, [submitted]), ['waiting']);
    scene.release();
    assert.equal(await scene.jobs('charge').result(submitted.id, ACME), 'done a');
    assert.equal(scene.starts('a').length, 1);
  });

  it('lets its last requests submit, read and cancel jobs, but starts none', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const node = await scene.join();
    const jobs = scene.jobs('charge', { target: node });
    const ended = await jobs.submit({ name: 'a' }, ACME);
    await jobs.result(ended.id, ACME);
    const endDrain = await beginDrain(node);

    assert.equal(await jobs.result(ended.id, ACME), 'done a');
    const late = await jobs.submit({ name: 'late' }, ACME);
    const unwanted = await jobs.submit({ name: 'unwanted' }, ACME);
    assert.equal((await jobs.cancel(unwanted.id, ACME)).state, 'cancelled');
    assert.equal((await jobs.list(ACME)).length, 3);
    await assert.rejects(jobs.result(late.id, ACME), { code: 'UNAVAILABLE' });
    await endDrain();

    await assert.rejects(jobs.submit({ name: 'too late' }, ACME), { code: 'UNAVAILABLE' });
    assert.deepEqual(scene.starts('late'), []);
    assert.equal(await scene.jobs('charge').result(late.id, ACME), 'done late');
  });

  it('ends its watchers before its last requests have ended', LIMITED, async (t) => {
    const scene = await startScene(t);
    const node = await scene.join();
    const jobs = scene.jobs('count', { target: node });
    const { id } = await jobs.submit({ name: 'a', parts: 1 }, ACME);
    const watcher = follow(jobs.watch(id, ACME));
    const result = jobs.result(id, ACME).catch((error) => error);
    const endDrain = await beginDrain(node);
    assert.equal((await watcher.ended).code, 'UNAVAILABLE');
    assert.equal((await result).code, 'UNAVAILABLE');
    await endDrain();
  });

  it('ends by itself if the connection that waits for jobs has just broken', LIMITED, async (t) => {
    const scene = await startScene(t, { redis: [] });
    const settings = JSON.stringify({ seed: scene.node.server.address, redis: scene.redis.url });
    const child = spawn(process.execPath, ['close-at-end-of-input.mjs', settings], { cwd: PROJECT });
    t.after(() => child.kill('SIGKILL'));
    const killWaitingClient = async (client) => {
      // BullMQ names this connection. The check of permissions also blocks, but on an unnamed one.
      const id = /^id=(\d+) .* name=\S+ .* flags=b .* cmd=bzpopmin/mu.exec(await client.client('LIST'))?.[1];
      return id === undefined ? 0 : client.client('KILL', 'ID', id);
    };
    await until(() => scene.redis.use(killWaitingClient), 1);
    child.stdin.end();
    await until(() => child.exitCode, 0);
  });

  for (const [what, close] of [
    ['its node', (node) => node.close()],
    ['only its server', (node) => node.server.close()],
  ])
    it(`leaves no connection to Redis when it closes ${what}`, LIMITED, async (t) => {
      const scene = await startScene(t, { redis: [] });
      const node = await scene.join();
      await scene.jobs('charge', { target: node, onEnd: () => undefined }).submit({ name: 'a' }, ACME);
      await close(node);
      const clients = () => scene.redis.use((client) => client.client('LIST'));
      await until(async () => (await clients()).trim().split('\n').length, 1);
    });
});
