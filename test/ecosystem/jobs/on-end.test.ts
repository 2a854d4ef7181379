import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import { generated, library } from './installed.ts';
import {
  ACME,
  ADA,
  collect,
  idsOf,
  LIMITED,
  range,
  run,
  settle,
  startScene,
  submitAll,
  TOGETHER,
  until,
} from './scene.ts';

const { desk, studio } = library;

const RETRY_PAUSE_MS = 15_000;
const never = (): Promise<never> => new Promise(() => undefined);

/** Creates jobs whose `onEnd` records each job, and then calls `handle` with the number of the report. */
function reportingJobs(scene, method, { handle = (_job, _number: number): unknown => undefined, ...options } = {}) {
  const reports = [];
  const onEnd = (job) => handle(job, reports.push(job));
  return { reports, jobs: scene.jobs(method, { ...options, onEnd }) };
}

async function submitAndCancel(jobs, name = 'a'): Promise<string> {
  const { id } = await jobs.submit({ name }, ACME);
  await jobs.cancel(id, ACME);
  return id;
}

function shopWith(type: string) {
  const definition = `import type { Service } from 'rpcnet';
    export interface ShopService extends Service { order(item: ${type}): Promise<${type}> }`;
  return generated('shop', definition);
}

/** A promise that stays pending until `open` is called. */
function createGate() {
  let open: () => void;
  const opened = new Promise<void>((resolve) => (open = resolve));
  return { opened, open };
}

describe('the end of a job', { ...TOGETHER, concurrency: 2 }, () => {
  const shops = {};
  // The generator blocks the event loop, which would make the commands of running tests time out.
  before(async () => {
    shops.older = await shopWith('string');
    shops.newer = await shopWith('boolean');
  });

  // These tests wait for long, and so they all run at the same time.
  describe('is reported by an onEnd that', { concurrency: 4 }, () => {
    it('runs again after a pause if it throws, and changes nothing about the job', LIMITED, async (t) => {
      const scene = await startScene(t);
      await scene.worker();
      const handle = (_, number) => number === 1 && Promise.reject(new Error('The mail server is down'));
      const { jobs, reports } = reportingJobs(scene, 'charge', { handle });
      const startedAt = Date.now();
      const { id } = await jobs.submit({ name: 'a' }, ADA);
      await until(() =>
        scene.log.some((line) => line.startsWith('warn') && line.includes('onEnd') && line.includes(id)),
      );
      assert.deepEqual(await collect(jobs.watch(id, ADA)), ['done a']);
      await until(() => reports.length, 2);
      assert.ok(Date.now() - startedAt >= RETRY_PAUSE_MS);
      assert.deepEqual(reports[1], reports[0]);
      assert.equal(scene.starts().length, 1);
    });

    it('leaves an error with the id in the log if the job expires before it has resolved', LIMITED, async (t) => {
      const scene = await startScene(t);
      const handle = () => Promise.reject(new Error('The mail server is down'));
      const { jobs } = reportingJobs(scene, 'charge', { handle, keepMs: 3_000 });
      const id = await submitAndCancel(jobs);
      await until(() => scene.log.some((line) => /^error.*expired before onEnd/.test(line) && line.includes(id)));
    });

    it('is not waited for without end by its closing process, and then runs in the next one', LIMITED, async (t) => {
      const scene = await startScene(t);
      const first = reportingJobs(scene, 'charge', { handle: never });
      const id = await submitAndCancel(first.jobs);
      await until(() => first.reports.length, 1);
      await first.jobs.close();
      const next = reportingJobs(scene, 'charge');
      await until(() => idsOf(next.reports), [id]);
    });

    it('runs up to 100 times at once, until slow ones make room', LIMITED, async (t) => {
      const scene = await startScene(t);
      const gate = createGate();
      const times = [];
      function handle() {
        times.push(Date.now());
        return gate.opened;
      }
      const { jobs, reports } = reportingJobs(scene, 'charge', { handle, runs: false });
      const startedAt = Date.now();
      const ids = await Promise.all(range(101).map(() => submitAndCancel(jobs)));
      await until(() => reports.length, 101);
      gate.open();
      assert.ok(times[100] - startedAt >= 10_000);
      assert.deepEqual(idsOf(reports).sort(), ids.sort());
    });
  });

  describe('reaches onEnd', { concurrency: 3 }, () => {
    it('with the tenant, the user, the request and the last item after a success', LIMITED, async (t) => {
      const scene = await startScene(t);
      await scene.worker();
      const { jobs, reports } = reportingJobs(scene, 'count');
      const request = { name: 'a', parts: 3 };
      const { id } = await jobs.submit(request, ADA);
      await until(() => reports, [{ id, state: 'succeeded', ...ADA, request, result: { index: 2, text: '' } }]);
    });

    it('with the typed error after a failure', LIMITED, async (t) => {
      const scene = await startScene(t);
      await scene.worker();
      const { jobs, reports } = reportingJobs(scene, 'charge');
      const request = { name: 'a', fails: 'declined' };
      const { id } = await jobs.submit(request, ADA);
      const thrown = await jobs.result(id, ADA).catch((error) => error);
      await until(() => reports, [{ id, state: 'failed', ...ADA, request, error: thrown }]);
      assert.deepEqual(reports[0].error.details, { kind: 'declined', name: 'a' });
    });

    it('once after a cancellation, whether the job was running or waiting', LIMITED, async (t) => {
      const scene = await startScene(t);
      await scene.worker({ capacity: 1 });
      const { jobs, reports } = reportingJobs(scene, 'charge');
      const request = { name: 'a', waits: true };
      const [running, waiting] = await submitAll(jobs, [request, request], ADA);
      await until(() => scene.starts().length, 1);
      const expected = [];
      for (const { id } of [waiting, running]) {
        await jobs.cancel(id, ADA);
        await jobs.cancel(id, ADA);
        expected.push({ id, state: 'cancelled', ...ADA, request });
        await until(() => reports, expected);
      }
      await settle();
      assert.deepEqual(reports, expected);
    });

    it('with the request as it was before its schema transformed it', LIMITED, async (t) => {
      const scene = await startScene(t);
      await scene.deskWorker();
      const { jobs, reports } = reportingJobs(scene, desk.methods.shout);
      await jobs.submit({ name: 'quiet' }, ACME);
      await until(() => reports.length, 1);
      assert.deepEqual(reports[0].request, { name: 'quiet' });
      assert.equal(reports[0].result, 'done QUIET');
    });

    it('in exactly one of the processes that have the option, also from one that lacks it', LIMITED, async (t) => {
      const scene = await startScene(t);
      await scene.worker();
      const listeners = range(2).map(() => reportingJobs(scene, 'charge', { runs: false }));
      const reported = () => idsOf(listeners.flatMap(({ reports }) => reports)).sort();
      const first = await submitAndCancel(listeners[0].jobs);
      await until(reported, [first]);
      const cancelled = await submitAndCancel(scene.jobs('charge', { runs: false }));
      const submitted = await submitAll(
        scene.jobs('charge'),
        range(20).map((index) => ({ name: `${index}` })),
      );
      const expected = [first, cancelled, ...idsOf(submitted)].sort();
      await until(reported, expected);
      await settle();
      assert.deepEqual(reported(), expected);
    });

    it('after the job has given up its slot, and its watchers have ended', LIMITED, async (t) => {
      const scene = await startScene(t);
      await scene.worker({ capacity: 1 });
      const gate = createGate();
      const { jobs, reports } = reportingJobs(scene, 'charge', { handle: () => gate.opened });
      for (const [index, name] of ['a', 'b'].entries()) {
        assert.equal(await run(jobs, { name }), `done ${name}`);
        await until(() => reports.length, index + 1);
      }
      gate.open();
    });

    it('in the next process if it happens while none has the option', LIMITED, async (t) => {
      const scene = await startScene(t);
      const first = reportingJobs(scene, 'charge');
      await submitAndCancel(first.jobs);
      await until(() => first.reports.length, 1);
      await first.jobs.close();
      const id = await submitAndCancel(scene.jobs('charge'));
      const next = reportingJobs(scene, 'charge');
      await until(() => idsOf(next.reports), [id]);
    });

    it('only if it follows the first use of the option', LIMITED, async (t) => {
      const scene = await startScene(t);
      await submitAndCancel(scene.jobs('charge'), 'yesterday');
      const { jobs, reports } = reportingJobs(scene, 'charge');
      const id = await submitAndCancel(jobs, 'today');
      await until(() => reports.length > 0);
      assert.deepEqual(idsOf(reports), [id]);
    });

    it('without the request and the result after a breaking change', LIMITED, async (t) => {
      const scene = await startScene(t);
      await scene.worker({ service: shops.older.shopService({ order: (item) => item }) });
      const { reports } = reportingJobs(scene, shops.newer.shopMethods.order, { runs: false });
      await until(async () => (await scene.stored()).includes(':listener'));
      const { id } = await scene.jobs(shops.older.shopMethods.order).submit({ item: 'tea' }, ADA);
      await until(() => reports, [{ id, state: 'succeeded', ...ADA }]);
    });

    it('in the process that has its definition, while another one has a different one', LIMITED, async (t) => {
      const scene = await startScene(t);
      const older = reportingJobs(scene, shops.older.shopMethods.order, { runs: false });
      const newer = reportingJobs(scene, shops.newer.shopMethods.order, { runs: false });
      await until(async () => (await scene.stored()).match(/:listener:/g).length, 2);
      for (const _ of range(10)) {
        await older.jobs.cancel((await older.jobs.submit({ item: 'tea' }, ACME)).id, ACME);
        await newer.jobs.cancel((await newer.jobs.submit({ item: true }, ACME)).id, ACME);
      }
      const itemsOf = ({ reports }) => reports.map(({ request }) => request?.item);
      await until(() => [itemsOf(older), itemsOf(newer)], [Array(10).fill('tea'), Array(10).fill(true)]);
    });

    it('only in a process that knows the format of its record', LIMITED, async (t) => {
      const scene = await startScene(t);
      const first = reportingJobs(scene, 'charge');
      await submitAndCancel(first.jobs);
      await until(() => first.reports.length, 1);
      await first.jobs.close();
      const gateway = scene.jobs('charge');
      const newer = await submitAndCancel(gateway);
      const other = await submitAndCancel(gateway);
      const key = scene.keyOf(studio.methods.charge, newer);
      await scene.redis.use((client) => client.hset(key, 'format', 2));
      const { reports } = reportingJobs(scene, 'charge');
      await until(() => idsOf(reports), [other]);
      await scene.redis.use((client) => client.hset(key, 'format', 1));
      await until(() => idsOf(reports), [other, newer]);
      assert.deepEqual(
        scene.log.filter((line) => line.includes('onEnd')),
        [],
      );
    });

    it('before the request, the metadata and the user are erased', LIMITED, async (t) => {
      const scene = await startScene(t);
      const gate = createGate();
      const { jobs, reports } = reportingJobs(scene, 'charge', { handle: () => gate.opened });
      const caller = { ...ACME, user: { id: 'private-user' } };
      const { id } = await jobs.submit({ name: 'private-name' }, { ...caller, metadata: { note: 'private-note' } });
      await jobs.cancel(id, caller);
      await until(() => reports.length, 1);
      assert.match(await scene.stored(), /private-name/);
      gate.open();
      await until(async () => (await scene.stored()).includes('private-'), false);
      assert.equal((await jobs.status(id, caller)).state, 'cancelled');
    });

    it('in a closing process that waits for it, and records that it has resolved', LIMITED, async (t) => {
      const scene = await startScene(t);
      const gate = createGate();
      const { jobs, reports } = reportingJobs(scene, 'charge', { handle: () => gate.opened });
      await submitAndCancel(jobs, 'private-name');
      await until(() => reports.length, 1);
      const closed = jobs.close();
      setTimeout(gate.open, 300);
      await closed;
      assert.doesNotMatch(await scene.stored(), /private-name/);
    });
  });

  describe('can be matched with its run, because context.jobId', { concurrency: 2 }, () => {
    const { pay } = desk.methods;

    it('is the id that onEnd gets, and a plain call has none', LIMITED, async (t) => {
      const scene = await startScene(t);
      const runs = await scene.deskWorker();
      const { jobs, reports } = reportingJobs(scene, pay);
      const { id } = await jobs.submit({ name: 'a' }, ACME);
      await until(() => idsOf(reports), [id]);
      await scene.node.workers.channel().unary(pay, { name: 'b' }, ACME);
      assert.deepEqual(
        runs.map(({ jobId }) => jobId),
        [id, undefined],
      );
    });

    it('fits beside the largest metadata, and is left out for a job of 0.10.0 without room', LIMITED, async (t) => {
      const scene = await startScene(t);
      const runs = await scene.deskWorker();
      const jobs = scene.jobs(pay, { runs: false });
      let largest: { id: string } | undefined;
      for (let length = 8_192; largest === undefined && length > 8_000; length--) {
        const metadata = { note: 'x'.repeat(length) };
        largest = await jobs.submit({ name: 'a' }, { ...ACME, metadata }).catch(() => undefined);
      }
      // The longer name of this tenant takes the room of the id. A record of 0.10.0 names no user.
      const longer = { tenant: 'acme'.repeat(10) };
      const old = await jobs.submit({ name: 'a' }, longer);
      await scene.changeRecord(scene.keyOf(pay, old.id), { user: undefined });
      await scene.redis.use(async (client) => {
        const call = await client.hgetBuffer(scene.keyOf(pay, largest.id), 'call');
        await client.hset(scene.keyOf(pay, old.id), 'call', call);
      });
      scene.jobs(pay);
      assert.equal(await jobs.result(largest.id, ACME), 'done a');
      assert.equal(await jobs.result(old.id, longer), 'done a');
      const idsByTenant = Object.fromEntries(runs.map(({ tenant, jobId }) => [tenant, jobId]));
      assert.deepEqual(idsByTenant, { acme: largest.id, [longer.tenant]: undefined });
    });
  });
});
