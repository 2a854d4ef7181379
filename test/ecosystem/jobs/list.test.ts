import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { library } from './installed.ts';
import { ACME, ADA, BOB, FEW_TOGETHER, idsOf, LIMITED, range, startScene, submitAll, until } from './scene.ts';

const { HttpGateway, httpClient, studio } = library;

const STATES = ['waiting', 'running', 'succeeded', 'failed', 'cancelled'];

async function labelsByState(jobs, caller) {
  const lists = await Promise.all(STATES.map((state) => jobs.list({ ...caller, state })));
  return lists.map((list) => list.map(({ label }) => label).join());
}

describe("a job's label", FEW_TOGETHER, () => {
  it('is in every status, in onEnd and in a retry', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const reports = [];
    const jobs = scene.jobs('charge', { keepFailed: true, onEnd: (job) => reports.push(job) });
    const label = { name: 'Grüße <b>.mp4', at: new Date(0) };
    const submitted = await jobs.submit({ name: 'a', fails: 'declined' }, { ...ADA, label });
    await until(() => reports.length, 1);
    const [listed] = await jobs.list(ADA);
    const statuses = [submitted, await jobs.status(submitted.id, ADA), listed, await jobs.retry(submitted.id, ADA)];
    for (const holder of [...statuses, reports[0]]) assert.deepEqual(holder.label, label);
  });

  it("comes from the route's function, and never from the page", LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('digest');
    const gateway = new HttpGateway(scene.node, { authenticate: () => ADA, logger: scene.logger });
    gateway.routes('/api', jobs.methods, { submit: ({ file }) => ({ label: file.name }), list: true });
    const api = httpClient(`${await scene.listen(gateway)}/api`, { headers: { label: 'forged' } });
    await api.call('submit', undefined, { file: new File(['text'], 'talk.mp4') });
    assert.equal((await api.call('list', { state: 'waiting' }))[0].label, 'talk.mp4');
  });

  it('is refused if it is too large or not plain data, and leaves no job or file', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('digest');
    const submit = (label) => jobs.submit(undefined, { ...ACME, label, file: new Blob(['text']) });
    await assert.rejects(submit('x'.repeat(1_024)), { code: 'INVALID_ARGUMENT', message: /label has 10\d\d bytes/ });
    await assert.rejects(
      submit(() => undefined),
      { code: 'INVALID_ARGUMENT', message: /label/ },
    );
    assert.deepEqual([await jobs.list(ACME), scene.files()], [[], []]);
    for (const label of ['', 0, false]) assert.equal((await submit(label)).label, label);
  });
});

describe('a list of jobs', FEW_TOGETHER, () => {
  it('has the times of the start and the end, once they have come', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge');
    const { id, submittedAt } = await jobs.submit({ name: 'a', waits: true }, ACME);
    const times = async () => (await jobs.list(ACME)).flatMap(({ startedAt, endedAt }) => [startedAt, endedAt]);
    assert.deepEqual(await times(), [undefined, undefined]);
    await scene.worker();
    await until(() => scene.starts().length, 1);
    const [startedAt, noEnd] = await times();
    assert.ok(startedAt >= submittedAt && noEnd === undefined);
    scene.release();
    await jobs.result(id, ACME);
    const [sameStart, endedAt] = await times();
    assert.ok(sameStart === startedAt && endedAt >= startedAt);
  });

  it('is filtered by each state, for a user and for the tenant', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker({ capacity: 1 });
    const jobs = scene.jobs('charge');
    const submit = (name, request, caller = ADA) => jobs.submit({ name, ...request }, { ...caller, label: name });
    await submit('good');
    await submit('shared', {}, ACME);
    await submit('bad', { fails: 'declined' });
    await submit('long', { waits: true });
    await submit('next');
    await submit('bobs', {}, BOB);
    await jobs.cancel((await submit('unwanted')).id, ADA);
    await until(() => labelsByState(jobs, ADA), ['next', 'long', 'shared,good', 'bad', 'unwanted']);
    assert.deepEqual(await labelsByState(jobs, BOB), ['bobs', '', 'shared', '', '']);
    assert.deepEqual(await labelsByState(jobs, ACME), ['bobs,next', 'long', 'shared,good', 'bad', 'unwanted']);
    await assert.rejects(jobs.list({ ...ADA, state: 'done' }), { code: 'INVALID_ARGUMENT', message: /one of waiting/ });
  });

  it('has pages of one state, and reads no job of another state', LIMITED, async (t) => {
    const scene = await startScene(t, { redis: [] });
    const jobs = scene.jobs('charge', { runs: false });
    const submitted = await submitAll(jobs, Array(400).fill({ name: 'a' }), ADA);
    const cancelled = idsOf(submitted.slice(0, 110)).reverse();
    await Promise.all(cancelled.map((id) => jobs.cancel(id, ADA)));
    for (const caller of [ADA, ACME]) {
      await scene.redis.call('CONFIG', 'RESETSTAT');
      const first = await jobs.list({ ...caller, state: 'cancelled' });
      assert.match(await scene.redis.info('cmdstat_hmget'), /^calls=100,/);
      const second = await jobs.list({ ...caller, state: 'cancelled', after: first.at(-1).id });
      assert.deepEqual([idsOf(first), idsOf(second)], [cancelled.slice(0, 100), cancelled.slice(100)]);
    }
  });

  it('filters jobs that are in no index, as those of 0.10.0 are', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge', { runs: false });
    const submitted = await Promise.all(range(600).map(() => jobs.submit({ name: 'a' }, ACME)));
    const newest = (await jobs.list(ACME))[0];
    await jobs.cancel(newest.id, ACME);
    await scene.redis.use(async (client) => client.del(await client.keys(`${scene.prefix}-jobs:*:all:*/*`)));
    assert.deepEqual(idsOf(await jobs.list({ ...ACME, state: 'cancelled' })), [newest.id]);
    assert.equal((await jobs.list({ ...ACME, state: 'waiting' }))[0].position, submitted.length - 1);
  });

  it('shows no job under a state that its index still has, but the job has left', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge', { runs: false });
    const { id } = await jobs.submit({ name: 'a' }, { ...ADA, label: 'a' });
    await jobs.cancel(id, ADA);
    await scene.changeRecord(scene.keyOf(studio.methods.charge, id), { state: 'failed' });
    assert.deepEqual(await jobs.list({ ...ADA, state: 'cancelled' }), []);
    assert.deepEqual(await labelsByState(jobs, ADA), ['', '', '', 'a', '']);
  });
});
