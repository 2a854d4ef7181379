import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { library } from './installed.ts';
import {
  ACME,
  collect,
  hashOf,
  indexesOf,
  LIMITED,
  range,
  run,
  settle,
  startScene,
  statesOf,
  submitAll,
  TOGETHER,
  until,
} from './scene.ts';

const { desk, RpcError, resume, studioService } = library;
const { draw, drawOnce, pay, recite, scan } = desk.methods;

const FIRST_PAUSE_MS = 2_000;
/** Timers and the clock of Redis round differently. */
const ROUNDING_MS = 50;
/** No test waits for the end of this pause. */
const LONG_PAUSE = { retryAfterMs: 3_000_000 };
/** The pool then leaves every repetition to the job. */
const ONE_ATTEMPT = { workers: { maxAttempts: 1 } };

function fail(options = {}): never {
  throw new RpcError('UNAVAILABLE', 'The model is down', options);
}

function untilPausing(jobs, id: string, runs: unknown[]): Promise<void> {
  return until(async () => runs.length > 0 && (await jobs.status(id, ACME)).state, 'waiting');
}

describe('the run of a job', { ...TOGETHER, concurrency: 2 }, () => {
  describe('that is safe to repeat', { concurrency: 4 }, () => {
    it('follows a pause after a retryable error, with the same upload and id', LIMITED, async (t) => {
      const scene = await startScene(t, ONE_ATTEMPT);
      const runs = await scene.deskWorker((_, number) => number === 1 && fail());
      const jobs = scene.jobs(scan);
      const { id } = await jobs.submit({ name: 'a' }, { ...ACME, file: new Blob(['text']) });
      assert.equal(await jobs.result(id, ACME), 'done a');
      assert.deepEqual(
        runs.map(({ jobId }) => jobId),
        [id, id],
      );
      assert.equal(runs[1].fileHash, hashOf('text'));
      assert.ok(runs[1].startedAt - runs[0].startedAt >= FIRST_PAUSE_MS - ROUNDING_MS);
      await until(() => scene.files(), []);
    });

    it("does not put its tenant's later jobs behind another tenant's backlog while it pauses", LIMITED, async (t) => {
      const scene = await startScene(t, ONE_ATTEMPT);
      const runs = await scene.deskWorker(({ name }) => name === 'pausing' && fail(LONG_PAUSE));
      const runner = scene.jobs(draw);
      await untilPausing(runner, (await runner.submit({ name: 'pausing' }, ACME)).id, runs);
      for (const index of range(10)) await run(runner, { name: `done-${index}` });
      await runner.close();
      const jobs = scene.jobs(draw, { runs: false });
      for (const index of range(10)) await jobs.submit({ name: `other-${index}` }, { tenant: 'globex' });
      // Only the pausing job and the other tenant's first one are ahead.
      assert.equal((await jobs.submit({ name: 'next' }, ACME)).position, 3);
    });

    it('waits for a retryAfterMs that is longer than its own pause', LIMITED, async (t) => {
      const scene = await startScene(t, ONE_ATTEMPT);
      const retryAfterMs = 4_000;
      const runs = await scene.deskWorker((_, number) => number === 1 && fail({ retryAfterMs }));
      assert.equal(await run(scene.jobs(draw), { name: 'a' }), 'done a');
      assert.ok(runs[1].startedAt - runs[0].startedAt >= retryAfterMs - ROUNDING_MS);
    });

    for (const [what, chosenResume, state] of [
      ['begins its pauses again once it has advanced', resume, 'waiting'],
      ['does not begin its pauses again if resume only repeats the request', (request) => request, 'failed'],
      [
        'does not take a fresh token of resume for progress',
        (request) => ({ ...request, padding: randomUUID() }),
        'failed',
      ],
    ]) {
      it(what, LIMITED, async (t) => {
        const scene = await startScene(t);
        const front = scene.jobs(recite, { runs: false });
        const { id } = await front.submit({ name: 'a', parts: 3, first: 0 }, ACME);
        await scene.changeRecord(scene.keyOf(recite, id), { pauses: 5 });
        // The handler yields one item before it fails.
        const runs = await scene.deskWorker(() => fail(LONG_PAUSE));
        scene.jobs(recite, { resume: chosenResume });
        await until(async () => runs.length > 0 && (await front.status(id, ACME)).state, state);
      });
    }

    it('continues after its last item with resume', LIMITED, async (t) => {
      const scene = await startScene(t);
      let isDown = true;
      const runs = await scene.deskWorker(() => isDown && fail());
      const jobs = scene.jobs(recite, { resume });
      const { id } = await jobs.submit({ name: 'a', parts: 3 }, ACME);
      await untilPausing(jobs, id, runs);
      isDown = false;
      assert.deepEqual(indexesOf(await collect(jobs.watch(id, ACME))), range(3));
    });

    it('makes one attempt after its fifth pause, and then fails', LIMITED, async (t) => {
      const scene = await startScene(t);
      const runs = await scene.deskWorker(() => fail());
      const { id } = await scene.jobs(draw, { runs: false }).submit({ name: 'a' }, ACME);
      // The five pauses would take eleven minutes.
      await scene.changeRecord(scene.keyOf(draw, id), { pauses: 5 });
      await assert.rejects(scene.jobs(draw).result(id, ACME), { code: 'ABORTED', retryable: false });
      assert.equal(runs.length, 1);
    });

    it("gives up its slot and its share of the tenant's cap during a pause", LIMITED, async (t) => {
      const scene = await startScene(t, { workers: { maxAttempts: 1, tenantLimits: () => ({ maxRunningCalls: 1 }) } });
      const runs = await scene.deskWorker(({ name }) => name.startsWith('down') && fail(LONG_PAUSE), { capacity: 1 });
      const jobs = scene.jobs(draw);
      const submitted = await submitAll(jobs, [{ name: 'down 1' }, { name: 'down 2' }, { name: 'a' }, { name: 'b' }]);
      await until(() => statesOf(jobs, submitted), ['waiting', 'waiting', 'succeeded', 'succeeded']);
      assert.equal(await run(jobs, { name: 'c' }), 'done c');
      assert.equal(runs.length, 5);
    });

    it('can be cancelled during a pause, which removes its upload', LIMITED, async (t) => {
      const scene = await startScene(t, ONE_ATTEMPT);
      const runs = await scene.deskWorker(() => fail(LONG_PAUSE));
      const jobs = scene.jobs(scan);
      const { id } = await jobs.submit({ name: 'a' }, { ...ACME, file: new Blob(['text']) });
      await untilPausing(jobs, id, runs);
      assert.equal(scene.files().length, 1);
      assert.equal((await jobs.cancel(id, ACME)).state, 'cancelled');
      await assert.rejects(jobs.result(id, ACME), { code: 'ABORTED', message: /cancelled/ });
      assert.deepEqual(scene.files(), []);
    });
  });

  describe('is its last', () => {
    const declined = () => Promise.reject(desk.error({ kind: 'declined', name: 'a' }));
    for (const [when, method, handle, expected] of [
      ['after a typed error', draw, declined, { details: { kind: 'declined', name: 'a' } }],
      ['after a plain exception', draw, () => Promise.reject(new Error('A bug')), { code: 'INTERNAL' }],
      ['after an error with retryable: false', draw, () => fail({ retryable: false }), { code: 'ABORTED' }],
      ['after a retryAfterMs above an hour', draw, () => fail({ retryAfterMs: 3_600_001 }), { code: 'ABORTED' }],
      ['if the method is not idempotent', pay, () => fail(), { code: 'ABORTED' }],
      ['if the method has maxAttempts: 1', drawOnce, () => fail(), { code: 'ABORTED' }],
    ])
      it(when, LIMITED, async (t) => {
        const scene = await startScene(t, ONE_ATTEMPT);
        const runs = await scene.deskWorker(handle);
        await assert.rejects(run(scene.jobs(method), { name: 'a' }), expected);
        assert.equal(runs.length, 1);
      });

    it('if its items exceed maxBytes, also with resume', LIMITED, async (t) => {
      const scene = await startScene(t);
      await scene.worker();
      const jobs = scene.jobs('replay', { maxBytes: 1_000, resume });
      await assert.rejects(run(jobs, { name: 'a', parts: 100 }), { code: 'RESOURCE_EXHAUSTED' });
      assert.equal(scene.starts().length, 1);
    });
  });

  describe('with timeoutMs', () => {
    it('has all of that time after its wait for a slot', LIMITED, async (t) => {
      const scene = await startScene(t);
      await scene.worker({ capacity: 1 });
      await scene.jobs('render').submit({ name: 'blocker', waits: true }, ACME);
      await until(() => scene.starts().length, 1);
      const jobs = scene.jobs('charge', { timeoutMs: 5_000 });
      const submitted = await jobs.submit({ name: 'a', ms: 1_200 }, ACME);
      await until(() => statesOf(jobs, [submitted]), ['running']);
      await sleep(4_000);
      scene.release();
      assert.equal(await jobs.result(submitted.id, ACME), 'done a');
    });

    it('still ends at that limit after its wait for a slot', LIMITED, async (t) => {
      const scene = await startScene(t);
      await scene.worker({ capacity: 1 });
      await scene.jobs('render').submit({ name: 'blocker', waits: true }, ACME);
      await until(() => scene.starts().length, 1);
      const jobs = scene.jobs('charge', { timeoutMs: 500 });
      const { id } = await jobs.submit({ name: 'a', waits: true }, ACME);
      await settle();
      assert.notEqual((await jobs.status(id, ACME)).state, 'failed');
      scene.release('blocker');
      await assert.rejects(jobs.result(id, ACME), { code: 'DEADLINE_EXCEEDED' });
    });
  });

  describe('in a process that is the only worker', () => {
    for (const name of ['charge', 'append'])
      it(`goes to that process, for the method ${name}`, LIMITED, async (t) => {
        const scene = await startScene(t);
        const jobs = scene.jobs(name, { target: await scene.worker() });
        assert.equal(await run(jobs, { name: 'a' }), 'done a');
      });

    it('gets its upload, also when another such process resumes it', LIMITED, async (t) => {
      const scene = await startScene(t);
      const first = await scene.worker();
      const jobs = scene.jobs('transcribe', { runs: false });
      scene.jobs('transcribe', { target: first, resume });
      const { id } = await jobs.submit({ name: 'a', parts: 3, pauses: [2] }, { ...ACME, file: new Blob(['text']) });
      await until(async () => (await jobs.status(id, ACME)).items, 2);
      await first.close({ graceMs: 200 });
      scene.release();
      scene.jobs('transcribe', { target: await scene.worker(), resume });
      const expected = range(3).map((index) => ({ index, text: hashOf('text') }));
      assert.deepEqual(await collect(jobs.watch(id, ACME)), expected);
      assert.equal(scene.starts().at(-1).first, 2);
    });

    it('waits for another worker with includeLocal: false', LIMITED, async (t) => {
      const scene = await startScene(t);
      const jobs = scene.jobs('charge', { target: await scene.worker({ workers: { includeLocal: false } }) });
      const { id } = await jobs.submit({ name: 'a' }, ACME);
      await settle();
      assert.deepEqual(scene.starts(), []);
      await scene.worker({ service: studioService(scene.folder, 'other') });
      await jobs.result(id, ACME);
      assert.deepEqual(
        scene.starts().map(({ worker }) => worker),
        ['other'],
      );
    });
  });
});
