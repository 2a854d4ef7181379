import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Deferred } from '../../../src/base/util/wait.ts';
import { reportOf } from '../../../src/cluster/admin/admin-report.ts';
import { library } from './installed.ts';
import { ACME, LIMITED, range, settle, startScene, statesOf, submitAll, TOGETHER, until } from './scene.ts';

const { desk, metricsText, RpcError, studio } = library;

const MONITORED = { server: { metrics: true } };
const QUEUE_METRICS = ['service_demand', 'service_waiting_calls', 'service_longest_wait_seconds', 'jobs_open'];
const tasks = (count: number) => range(count).map((index) => ({ name: `a${index}` }));

/** Sums the series that contain `label` over the nodes. Returns undefined if there is none. */
function sumOf(nodes, metric: string, label = ''): number | undefined {
  const values = nodes
    .flatMap(({ server }) => metricsText(server).split('\n'))
    .filter((line) => line.startsWith(`rpcnet_${metric}{`) && line.includes(label))
    .map((line) => Number(line.split(' ').at(-1)));
  return values.length === 0 ? undefined : values.reduce((sum, value) => sum + value);
}

function jobReportsOf(nodes) {
  return nodes.flatMap(({ server, cluster }) => reportOf(server, 'node', cluster.callsMade).jobs ?? []);
}

/** The queues that the nodes report, without the time that depends on the machine. */
function queuesOf(nodes) {
  const queues = jobReportsOf(nodes).flatMap(({ queue }) => queue ?? []);
  return queues.map(({ longestWaitMs: _, ...counts }) => counts);
}

const OUTAGES = {
  stopped: { begin: (redis) => redis.kill(), end: (redis) => redis.start(), reason: /cannot be reached \(ECONN/ },
  frozen: { begin: (redis) => redis.freeze(), end: (redis) => redis.start(), reason: /does not respond/ },
  full: {
    begin: (redis) => redis.call('CONFIG', 'SET', 'maxmemory', 1),
    end: (redis) => redis.call('CONFIG', 'SET', 'maxmemory', 0),
    reason: /refuses commands \(OOM\)/,
  },
};

describe('the metrics of jobs', TOGETHER, () => {
  for (const [state, { begin, end, reason }] of Object.entries(OUTAGES))
    for (const host of ['node', 'pool'])
      it(`omit the queue of a ${host} while Redis is ${state}, and say why`, LIMITED, async (t) => {
        const scene = await startScene(t, { ...MONITORED, redis: [] });
        const nodes = [scene.node];
        const jobs = scene.jobs('charge', { target: host === 'pool' ? scene.pool() : scene.node, runs: false });
        const read = () =>
          ['service_demand', 'jobs_redis_up', 'service_jobs_unknown'].map((name) => sumOf(nodes, name));
        await submitAll(jobs, tasks(3));
        await until(read, [3, 1, 0]);

        await begin(scene.redis);
        await assert.rejects(jobs.submit({ name: 'late' }, { ...ACME, key: 'late' }));
        await until(() => sumOf(nodes, 'jobs_failed_submissions_total'), 1);
        await until(read, [undefined, 0, 1]);
        await until(() => reason.test(jobReportsOf(nodes)[0].outage));
        assert.ok(jobReportsOf(nodes)[0].outage.startsWith(`Redis at 127.0.0.1:${scene.redis.port} `));
        assert.deepEqual(queuesOf(nodes), []);
        for (const metric of QUEUE_METRICS) assert.equal(sumOf(nodes, metric), undefined, metric);

        await end(scene.redis);
        await until(read, [3, 1, 0]);
      });

  it('omit the queue before the first survey, and name a refused login without its password', LIMITED, async (t) => {
    const scene = await startScene(t, { ...MONITORED, redis: ['--requirepass', 'right'] });
    const nodes = [scene.node];
    scene.jobs('charge', { redis: scene.redis.url.replace('//', '//:wrong-secret@'), runs: false });
    for (const metric of [...QUEUE_METRICS, 'jobs_redis_up']) assert.equal(sumOf(nodes, metric), undefined, metric);
    await until(
      () => jobReportsOf(nodes)[0].outage,
      `Redis at 127.0.0.1:${scene.redis.port} refuses commands (WRONGPASS)`,
    );
  });

  it('count each job once, in its state or by its outcome', LIMITED, async (t) => {
    const tenantLimits = (tenant) => (tenant === 'capped' ? { maxRunningCalls: 1 } : undefined);
    const options = { ...MONITORED, workers: { maxAttempts: 1, tenantLimits } };
    const scene = await startScene(t, options);
    const release = new Deferred<void>();
    const nodes = [scene.node, await scene.join(options)];
    const onEnd = ({ state }) => state === 'failed' && release.promise;
    const [jobs] = nodes.map((target) => scene.jobs(desk.methods.draw, { target, onEnd }));
    const noEnds = { unreportedEnds: 0, succeededLastHour: 0, failedLastHour: 0, cancelledLastHour: 0 };
    await until(() => queuesOf(nodes), [{ waiting: 0, paused: 0, running: 0, ...noEnds }]);

    const runs = await scene.deskWorker(({ name }) => {
      if (name === 'bad') throw new RpcError('INVALID_ARGUMENT', 'No');
      if (name === 'pausing') throw new RpcError('UNAVAILABLE', 'Later', { retryAfterMs: 3_000_000 });
      return name === 'good' ? undefined : release.promise;
    });
    try {
      const ended = await submitAll(jobs, [{ name: 'good' }, { name: 'good' }, { name: 'bad' }]);
      await until(() => statesOf(jobs, ended), ['succeeded', 'succeeded', 'failed']);
      await submitAll(jobs, tasks(3), { tenant: 'capped' });
      await until(() => runs.length, 4);
      const { id } = await jobs.submit({ name: 'pausing' }, ACME);
      const ends = { unreportedEnds: 1, succeededLastHour: 2, failedLastHour: 1, cancelledLastHour: 0 };
      await until(() => queuesOf(nodes), [{ waiting: 2, paused: 1, running: 1, ...ends }]);
      await until(() => ['waiting', 'paused', 'running'].map((state) => sumOf(nodes, 'jobs_open', state)), [2, 1, 1]);
      await until(() => sumOf(nodes, 'jobs_unreported_ends'), 1);

      await jobs.cancel(id, ACME);
      await jobs.cancel(id, ACME);
      await until(() => queuesOf(nodes), [{ waiting: 2, paused: 0, running: 1, ...ends, cancelledLastHour: 1 }]);
      const outcomes = ['succeeded', 'failed', 'cancelled'].map((name) => sumOf(nodes, 'jobs_ended_total', name));
      assert.deepEqual(outcomes, [2, 1, 1]);
    } finally {
      release.resolve();
    }
  });

  it("count a failed disk, but not a caller's mistake or limit, as a failed submission", LIMITED, async (t) => {
    const scene = await startScene(t, MONITORED);
    const jobs = scene.jobs(desk.methods.scan, { maxOpenJobs: 1 });
    const upload = { ...ACME, file: new Blob(['text']) };
    const brokenFile = new ReadableStream({ pull: () => Promise.reject(new RpcError('UNAVAILABLE', 'Gone')) });
    await jobs.submit({ name: 'a' }, upload);
    await assert.rejects(jobs.submit({ name: 'b' }, upload), { code: 'RESOURCE_EXHAUSTED' });
    await assert.rejects(jobs.submit({ name: 'c' }, ACME), { code: 'INVALID_ARGUMENT' });
    await assert.rejects(jobs.submit({ name: 'd' }, { ...ACME, file: brokenFile }));
    assert.equal(sumOf([scene.node], 'jobs_failed_submissions_total'), 0);
    await assert.rejects(
      scene.jobs(desk.methods.scan, { files: `${scene.folder}/ledger` }).submit({ name: 'e' }, upload),
    );
    assert.equal(sumOf([scene.node], 'jobs_failed_submissions_total'), 1);
  });

  it('add up all tenants, and only the ends of the last hour', LIMITED, async (t) => {
    const scene = await startScene(t, MONITORED);
    const keyPrefix = `${scene.prefix}-jobs:${studio.methods.charge.name}:`;
    // More tenants than one survey adds up, and ends that are 2 minutes and 2 hours old.
    const counts = JSON.stringify({ queued: 0, held: 2, running: 1 });
    await scene.redis.call('HSET', `${keyPrefix}tenants`, ...range(1_500).flatMap((index) => [`"${index}"`, counts]));
    const minute = Math.floor(Date.now() / 60_000);
    await scene.redis.call('HSET', `${keyPrefix}ends`, `${minute - 2} failed`, 5, `${minute - 120} failed`, 7);
    scene.jobs('charge');
    const ends = { unreportedEnds: 0, succeededLastHour: 0, failedLastHour: 5, cancelledLastHour: 0 };
    await until(() => queuesOf([scene.node]), [{ waiting: 3_000, paused: 0, running: 1_500, ...ends }]);
  });

  it('have no demand while the lease belongs to a process that no longer renews it', LIMITED, async (t) => {
    const scene = await startScene(t, MONITORED);
    await scene.redis.call('SET', `${scene.prefix}-jobs:${studio.methods.charge.name}:reporter`, 'dead 1');
    await submitAll(scene.jobs('charge', { runs: false }), tasks(1));
    await until(() => sumOf([scene.node], 'jobs_redis_up'), 1);
    await settle();
    assert.equal(sumOf([scene.node], 'service_demand'), undefined);
  });
});
