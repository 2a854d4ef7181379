import assert from 'node:assert/strict';
import { utimesSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { library } from './installed.ts';
import {
  ACME,
  ADA,
  ADMIN,
  BOB,
  FEW_TOGETHER,
  hashOf,
  idsOf,
  isAdmin,
  LIMITED,
  range,
  settle,
  startScene,
  until,
} from './scene.ts';

const { desk } = library;
const { scan } = desk.methods;

const file = new Blob(['text']);

/** Starts with a job that has failed. The handler fails its first `failures` runs. */
async function startWithFailure(t, { caller = ADA, failures = 1, ...options } = {}) {
  const scene = await startScene(t);
  const runs = await scene.deskWorker(({ name }, number) => {
    if (number <= failures) throw desk.error({ kind: 'declined', name });
  });
  const jobs = scene.jobs(scan, { keepFailed: true, seesAllJobs: isAdmin, ...options });
  const { id } = await jobs.submit({ name: 'private-name' }, { ...caller, file, metadata: { locale: 'en' } });
  await assert.rejects(jobs.result(id, caller), { details: { kind: 'declined', name: 'private-name' } });
  return { scene, runs, jobs, id };
}

describe('a failed job', FEW_TOGETHER, () => {
  it('is retried as a new job with its request, metadata and upload, and stays failed', LIMITED, async (t) => {
    const { runs, jobs, id } = await startWithFailure(t);
    const next = await jobs.retry(id, ADA);
    assert.equal(await jobs.result(next.id, ADA), 'done private-name');
    assert.deepEqual(
      runs.map(({ jobId }) => jobId),
      [id, next.id],
    );
    assert.notEqual(next.id, id);
    assert.equal(runs[1].fileHash, hashOf('text'));
    assert.equal(runs[1].metadata.locale, 'en');
    assert.equal((await jobs.status(id, ADA)).state, 'failed');
  });

  it('has one successor, however often and wherever it is retried', LIMITED, async (t) => {
    const { scene, runs, jobs, id } = await startWithFailure(t);
    const page = (await scene.pagesOf(scene.jobs(scan, { runs: false })))(ADA);
    const successors = await Promise.all(range(4).flatMap(() => [jobs.retry(id, ADA), page.call('retry', { id })]));
    const [{ id: nextId }] = successors;
    assert.deepEqual(new Set(idsOf(successors)), new Set([nextId]));
    await jobs.result(nextId, ADA);
    assert.equal((await jobs.retry(id, ADA)).id, nextId);
    assert.deepEqual(idsOf(await jobs.list(ACME)), [nextId, id]);
    assert.equal(runs.length, 2);
    await until(() => scene.files(), []);
  });

  it('has a successor that can fail and be retried in turn, with one file', LIMITED, async (t) => {
    const { scene, jobs, id } = await startWithFailure(t, { failures: 2 });
    const second = await jobs.retry(id, ADA);
    await assert.rejects(jobs.result(second.id, ADA));
    assert.equal(scene.files().length, 1);
    const third = await jobs.retry(second.id, ADA);
    assert.equal(await jobs.result(third.id, ADA), 'done private-name');
  });

  const promoted = { ...ACME, user: { ...ADA.user, plan: 'paid' } };
  for (const [fact, caller, user] of [
    ['with its owner as they are now if the owner retries it', promoted, promoted.user],
    ['with the stored user if an admin retries it', ADMIN, ADA.user],
    ['with the stored user if a caller without a user retries it', ACME, ADA.user],
  ])
    it(`runs again ${fact}`, LIMITED, async (t) => {
      const { runs, jobs, id } = await startWithFailure(t);
      const next = await jobs.retry(id, caller);
      await jobs.result(next.id, ADA);
      assert.deepEqual(runs[1].user, user);
      await assert.rejects(jobs.status(next.id, BOB), { code: 'NOT_FOUND' });
    });

  it('keeps its request, its user and its upload with keepFailed, until it is retried', LIMITED, async (t) => {
    const caller = { ...ACME, user: { id: 'private-user' } };
    const { scene, jobs, id } = await startWithFailure(t, { caller });
    assert.equal((await jobs.cancel(id, caller)).state, 'failed');
    assert.match(await scene.stored(), /private-user/);
    assert.equal(scene.files().length, 1);
    await jobs.result((await jobs.retry(id, caller)).id, caller);
    assert.doesNotMatch(await scene.stored(), /private-user/);
    await until(() => scene.files(), []);
  });

  it('keeps an upload of more than an hour with keepFailed, until the job expires', LIMITED, async (t) => {
    const { scene, id } = await startWithFailure(t);
    utimesSync(join(scene.uploads, scene.files()[0]), 0, 0);
    // A process looks for orphaned files when it starts.
    scene.jobs(scan, { runs: false });
    await settle();
    assert.equal(scene.files().length, 1);
    await scene.redis.use((client) => client.pexpire(scene.keyOf(scan, id), 0));
    scene.jobs(scan, { runs: false });
    await until(() => scene.files(), []);
  });

  it('loses its user and its upload without keepFailed, and retry names that option', LIMITED, async (t) => {
    const caller = { ...ACME, user: { id: 'private-user' } };
    const { scene, jobs, id } = await startWithFailure(t, { caller, keepFailed: undefined });
    await until(() => scene.files(), []);
    assert.doesNotMatch(await scene.stored(), /private-user/);
    await assert.rejects(jobs.retry(id, caller), { code: 'FAILED_PRECONDITION', message: /keepFailed/ });
  });

  it('can be retried after onEnd has resolved, and its successor is reported too', LIMITED, async (t) => {
    const reports = [];
    const { jobs, id } = await startWithFailure(t, { onEnd: (job) => reports.push(job) });
    await until(() => idsOf(reports), [id]);
    await settle();
    const next = await jobs.retry(id, ADA);
    await until(() => idsOf(reports), [id, next.id]);
  });

  it('can still be retried after a retry that maxOpenJobs has refused', LIMITED, async (t) => {
    const { scene, jobs, id } = await startWithFailure(t);
    await jobs.close();
    const limited = scene.jobs(scan, { runs: false, maxOpenJobs: 1 });
    const open = await limited.submit({ name: 'open' }, { ...ADA, file });
    await assert.rejects(limited.retry(id, ADA), { code: 'RESOURCE_EXHAUSTED' });
    await limited.cancel(open.id, ADA);
    assert.equal(scene.files().length, 1);
    const next = await limited.retry(id, ADA);
    assert.equal(await scene.jobs(scan).result(next.id, ADA), 'done private-name');
  });

  it('is the only kind that can be retried, or that keepFailed keeps anything of', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs(scan, { keepFailed: true });
    const submit = () => jobs.submit({ name: 'a' }, { ...ACME, file });
    const assertRefused = (id: string, message: RegExp) =>
      assert.rejects(jobs.retry(id, ACME), { code: 'FAILED_PRECONDITION', message });
    const first = await submit();
    await assertRefused(first.id, /waiting/);
    await jobs.cancel(first.id, ACME);
    await assertRefused(first.id, /cancelled/);
    await scene.deskWorker();
    const second = await submit();
    await jobs.result(second.id, ACME);
    await assertRefused(second.id, /succeeded/);
    await until(() => scene.files(), []);
  });
});
