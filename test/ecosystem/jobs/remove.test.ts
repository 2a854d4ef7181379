import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ACME, BOB, collect, FEW_TOGETHER, LIMITED, startScene, until } from './scene.ts';

const OWNER = { ...ACME, user: { id: 'secret-user' } };
const SECRETS = /secret-(user|request|result|label)/;

async function expectGone(jobs, id: string): Promise<void> {
  for (const caller of [OWNER, ACME]) {
    for (const action of ['status', 'result', 'cancel', 'retry', 'remove']) {
      await assert.rejects(jobs[action](id, caller), { code: 'NOT_FOUND' }, action);
    }
    await assert.rejects(collect(jobs.follow(id, caller)), { code: 'NOT_FOUND' });
    for (const state of [undefined, 'succeeded', 'failed']) assert.deepEqual(await jobs.list({ ...caller, state }), []);
  }
}

describe('removing a job', FEW_TOGETHER, () => {
  it('erases its request, its items, its user, its label and its upload', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const jobs = scene.jobs('transcribe', { keepFailed: true });
    const request = { name: 'secret-request', parts: 2, fails: 'declined' };
    const { id } = await jobs.submit(request, { ...OWNER, label: 'secret-label', file: new Blob(['text']) });
    await assert.rejects(jobs.result(id, OWNER));
    assert.match(await scene.stored(), SECRETS);
    assert.equal(scene.files().length, 1);
    const api = (await scene.pagesOf(jobs))(OWNER);
    assert.equal((await api.call('remove', { id })).state, 'failed');
    await expectGone(jobs, id);
    assert.doesNotMatch(await scene.stored(), SECRETS);
    assert.deepEqual(scene.files(), []);
  });

  it('hides it at once, and erases it only when onEnd has had all of it', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const earlier = scene.jobs('charge', { onEnd: () => undefined, runs: false });
    await until(async () => (await scene.stored()).includes(':listener'));
    await earlier.close();
    const jobs = scene.jobs('charge');
    const { id } = await jobs.submit({ name: 'secret-request' }, { ...OWNER, label: 'secret-label' });
    await jobs.result(id, OWNER);
    await jobs.remove(id, OWNER);
    await expectGone(jobs, id);
    const reports = [];
    scene.jobs('charge', { onEnd: (job) => reports.push(job) });
    const job = { request: { name: 'secret-request' }, result: 'done secret-request', label: 'secret-label' };
    await until(() => reports, [{ id, state: 'succeeded', ...OWNER, ...job }]);
    await until(async () => SECRETS.test(await scene.stored()), false);
  });

  it('can be done by its own onEnd', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const removed = [];
    const jobs = scene.jobs('charge', { onEnd: async (job) => removed.push(await jobs.remove(job.id, job)) });
    await jobs.submit({ name: 'secret-request' }, OWNER);
    await until(async () => removed.length === 1 && !SECRETS.test(await scene.stored()));
  });

  it("is refused for an open job, and for another user's", LIMITED, async (t) => {
    const jobs = (await startScene(t)).jobs('charge');
    const { id } = await jobs.submit({ name: 'a' }, OWNER);
    await assert.rejects(jobs.remove(id, OWNER), { code: 'FAILED_PRECONDITION', message: /Cancel it first/ });
    await jobs.cancel(id, OWNER);
    await assert.rejects(jobs.remove(id, BOB), { code: 'NOT_FOUND' });
    assert.equal((await jobs.status(id, OWNER)).state, 'cancelled');
  });

  it('does not free its key before the job would have expired', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge');
    const submit = () => jobs.submit({ name: 'a' }, { ...OWNER, key: 'invoice-1' });
    const { id } = await submit();
    await jobs.cancel(id, OWNER);
    await jobs.remove(id, OWNER);
    await assert.rejects(submit(), { code: 'ALREADY_EXISTS', message: /removed/ });
    const [mark] = await scene.redis.call('KEYS', `${scene.prefix}-jobs:StudioService.charge:removed:*`);
    const remainingMs = await scene.redis.call('PTTL', mark);
    assert.ok(remainingMs > 0 && remainingMs <= 86_400_000);
  });
});
