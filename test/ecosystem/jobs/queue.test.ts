import assert from 'node:assert/strict';
import { exec } from 'node:child_process';
import { describe, it } from 'node:test';
import { promisify } from 'node:util';
import { COMMAND, library, PROJECT } from './installed.ts';
import {
  ACME,
  GLOBEX,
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

const { metricsText, studio } = library;

const CAPPED = { tenant: 'capped' };
const capOf = (maxRunningCalls: number) => ({
  tenantLimits: (tenant, service) =>
    tenant === 'capped' && service === 'StudioService' ? { maxRunningCalls } : undefined,
});
const tasks = (prefix: string, count: number, more = {}) =>
  range(count).map((index) => ({ name: `${prefix}${index}`, ...more }));
const namesOf = (starts): string[] => starts.map(({ name }) => name);
const positionsOf = (jobs, submitted, options = ACME) =>
  Promise.all(submitted.map(async ({ id }) => (await jobs.status(id, options)).position));

/** The most jobs of one other tenant that have started before a job of `tenant`, since its last. */
function longestWaitOf(tenant: string, starts): number {
  let [longest, counts] = [0, {}];
  for (const start of starts) {
    if (start.tenant !== tenant) counts[start.tenant] = (counts[start.tenant] ?? 0) + 1;
    else [longest, counts] = [Math.max(longest, ...Object.values<number>(counts)), {}];
  }
  return longest;
}

/** Sums a metric of the service over the nodes. */
function sumOf(metric: string, nodes): number {
  const lines = nodes.flatMap(({ server }) => metricsText(server).split('\n'));
  return lines
    .filter((line) => line.startsWith(`rpcnet_service_${metric}{`) && line.includes('"StudioService"'))
    .reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0);
}

describe('the queue of jobs', TOGETHER, () => {
  it('serves tenants round-robin, each in its own order, as the positions say', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge');
    const submitted = [];
    for (const [tenant, count] of [
      ['a', 12],
      ['b', 4],
      ['c', 4],
    ])
      for (const request of tasks(tenant, count))
        submitted.push({ ...request, tenant, id: (await jobs.submit(request, { tenant })).id });
    const byPosition = [];
    for (const { id, tenant, name } of submitted) byPosition[(await jobs.status(id, { tenant })).position - 1] = name;
    await scene.worker({ capacity: 1 });
    await until(() => scene.starts().length, 20);
    const starts = scene.starts();
    assert.deepEqual(namesOf(starts), byPosition);
    for (const tenant of ['a', 'b', 'c']) {
      const own = (job) => job.tenant === tenant;
      assert.deepEqual(namesOf(starts.filter(own)), namesOf(submitted.filter(own)));
      assert.ok(longestWaitOf(tenant, starts) <= 2, `${namesOf(starts)}`);
    }
  });

  it('lets a tenant that arrives late pass the backlog of another', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker({ capacity: 1 });
    const jobs = scene.jobs('charge');
    await submitAll(jobs, [...tasks('early', 10), { name: 'gate', waits: true }, ...tasks('backlog', 10)]);
    await until(() => scene.starts('gate').length, 1);
    await submitAll(jobs, tasks('late', 6), GLOBEX);
    scene.release();
    await until(() => scene.starts().length, 27);
    const starts = scene.starts().slice(11);
    for (const tenant of ['acme', 'globex']) assert.ok(longestWaitOf(tenant, starts) <= 2, `${namesOf(starts)}`);
  });

  it('does not let steady small tenants starve a backlog', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge');
    await submitAll(jobs, tasks('backlog', 12, { ms: 10 }));
    const keepSubmitting = async (tenant: string) => {
      while (scene.starts('backlog11').length === 0) await run(jobs, { name: tenant, ms: 10 }, { tenant });
    };
    await Promise.all([scene.worker({ capacity: 1 }), ...['x', 'y', 'z'].map(keepSubmitting)]);
    assert.ok(longestWaitOf('acme', scene.starts()) <= 2, `${namesOf(scene.starts())}`);
  });

  it('keeps the order of jobs that a runner has taken one by one, and then put back', LIMITED, async (t) => {
    const scene = await startScene(t);
    const worker = await scene.worker({ capacity: 2 });
    const jobs = scene.jobs('render');
    const submitted = [];
    for (const name of ['a', 'b']) {
      submitted.push(await jobs.submit({ name, waits: true }, ACME));
      await until(() => scene.starts(name).length, 1);
    }
    submitted.push(await jobs.submit({ name: 'c' }, ACME));
    await worker.close({ graceMs: 0 });
    const positions = () => Promise.all(submitted.map(async ({ id }) => (await jobs.status(id, ACME)).position));
    await until(async () => (await positions()).every(Boolean));
    assert.deepEqual(await positions(), [1, 2, 3]);
  });

  it("puts an interrupted job before the other tenants' jobs of its turn", LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('render');
    // The jobs behind the head of the queue share the next turn.
    await jobs.submit({ name: 'head' }, ACME);
    const tenants = ['a', 'b', 'c'];
    const ids = {};
    for (const tenant of tenants) ids[tenant] = (await jobs.submit({ name: tenant, waits: true }, { tenant })).id;
    const worker = await scene.worker({ capacity: 1 });
    await until(() => scene.starts('a').length, 1);
    await worker.close({ graceMs: 0 });
    const positions = () =>
      Promise.all(tenants.map(async (tenant) => (await jobs.status(ids[tenant], { tenant })).position));
    await until(async () => (await positions()).every(Boolean));
    assert.deepEqual(await positions(), [1, 2, 3]);
    scene.release();
    await scene.worker({ capacity: 1 });
    await until(() => scene.starts().length, 5);
    assert.deepEqual(namesOf(scene.starts()), ['head', 'a', 'a', 'b', 'c']);
  });

  it("serves other tenants while the pool refuses one tenant's job again and again", LIMITED, async (t) => {
    const tenantLimits = (tenant) => (tenant === 'capped' ? { maxRunningCalls: 1, maxWaitingCalls: 0 } : undefined);
    const scene = await startScene(t, { workers: { tenantLimits } });
    await scene.worker({ capacity: 2 });
    const call = scene.node.client(studio).charge({ name: 'call', waits: true }, { ...CAPPED, timeoutMs: 100_000 });
    await until(() => scene.starts('call').length, 1);
    const jobs = scene.jobs('charge');
    await jobs.submit({ name: 'refused' }, CAPPED);
    await until(() => scene.log.some((line) => line.includes('a job waits again')));
    await submitAll(jobs, tasks('other', 10));
    await until(() => scene.starts().length, 11);
    scene.release();
    await call;
    await until(() => scene.starts('refused').length, 1);
  });

  it('serves jobs in order of arrival when its turns have run out, until it is empty', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge', { runs: false });
    const lastTurn = 2 ** 21 - 1;
    for (const tenant of ['acme', 'globex']) {
      await jobs.submit({ name: 'first' }, { tenant });
      const place = [`${scene.prefix}-jobs:StudioService.charge:tenants`, `"${tenant}"`];
      await scene.redis.use(async (client) =>
        client.hset(...place, JSON.stringify({ ...JSON.parse(await client.hget(...place)), turn: lastTurn })),
      );
    }
    async function orderOfRound(): Promise<string> {
      const before = scene.starts().length;
      await submitAll(jobs, tasks('a', 4));
      await submitAll(jobs, tasks('b', 2), GLOBEX);
      const runner = scene.jobs('charge');
      const names = () => namesOf(scene.starts().slice(before)).filter((name) => name !== 'first');
      await until(() => names().length, 6);
      await runner.close();
      return names().join(' ');
    }
    await scene.worker({ capacity: 1 });
    assert.equal(await orderOfRound(), 'a0 a1 a2 a3 b0 b1');
    assert.match(await orderOfRound(), /b0 .*a3/);
  });

  it('gives all runners together as many jobs as the workers have slots', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge');
    scene.jobs('charge', { target: await scene.join() });
    scene.jobs('charge', { target: scene.pool() });
    const submitted = await submitAll(jobs, tasks('a', 7, { waits: true }));
    for (const [capacity, slots] of [
      [undefined, 0],
      [2, 2],
      [3, 5],
    ]) {
      if (capacity) await scene.worker({ capacity });
      await until(() => scene.starts().length, slots);
      await settle();
      assert.deepEqual(
        await statesOf(jobs, submitted),
        range(7).map((index) => (index < slots ? 'running' : 'waiting')),
      );
    }
    assert.deepEqual(await positionsOf(jobs, submitted.slice(4)), [undefined, 1, 2]);
  });

  it('counts 16 slots for a worker without a capacity, and none for one that is not ready', LIMITED, async (t) => {
    const scene = await startScene(t);
    await Promise.all([scene.worker(), scene.worker({ capacity: 4, initialHealth: 'NOT_SERVING' })]);
    const jobs = scene.jobs('charge');
    const submitted = await submitAll(jobs, tasks('a', 18, { waits: true }));
    await until(() => scene.starts().length, 16);
    await settle();
    assert.deepEqual(await statesOf(jobs, submitted), [...Array(16).fill('running'), 'waiting', 'waiting']);
  });

  it('gives no job to a process with runs: false', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const front = scene.jobs('charge', { runs: false });
    const { id } = await front.submit({ name: 'a' }, ACME);
    await settle();
    assert.equal((await front.status(id, ACME)).state, 'waiting');
    scene.jobs('charge');
    assert.equal(await front.result(id, ACME), 'done a');
  });

  it('keeps a job that no worker has accepted', LIMITED, async (t) => {
    const scene = await startScene(t);
    const worker = await scene.worker({ capacity: 1 });
    const direct = scene.node
      .client(studio)
      .charge({ name: 'direct', waits: true })
      .catch(() => undefined);
    await until(() => scene.starts().length, 1);
    const jobs = scene.jobs('charge', { timeoutMs: 3_000 });
    const job = await jobs.submit({ name: 'a' }, ACME);
    await until(() => statesOf(jobs, [job]), ['running']);
    await Promise.all([worker.close({ graceMs: 0 }), direct]);
    await until(() => statesOf(jobs, [job]), ['waiting']);
    await scene.worker();
    assert.equal(await jobs.result(job.id, ACME), 'done a');
    assert.equal(scene.starts('a').length, 1);
  });

  it('fails a job that is too large for every worker, and frees its slot', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker({ capacity: 1, server: { maxMessageBytes: 100_000 } });
    const jobs = scene.jobs('charge');
    const [large, small] = await submitAll(jobs, [{ name: 'a', padding: 'x'.repeat(200_000) }, { name: 'b' }]);
    await assert.rejects(jobs.result(large.id, ACME), { code: 'RESOURCE_EXHAUSTED', retryable: false });
    assert.equal(await jobs.result(small.id, ACME), 'done b');
  });

  it("holds a tenant's jobs above maxRunningCalls, across runners, without using slots", LIMITED, async (t) => {
    const scene = await startScene(t, { workers: capOf(2) });
    const jobs = scene.jobs('charge');
    scene.jobs('charge', { target: await scene.join({ workers: capOf(2) }) });
    scene.jobs('charge', { target: scene.pool(capOf(2)) });
    await scene.worker({ capacity: 3 });
    const capped = await submitAll(jobs, tasks('a', 6, { waits: true }), CAPPED);
    await until(() => scene.starts().length, 2);
    for (const request of tasks('free', 4)) await run(jobs, request);
    await settle();
    assert.deepEqual(await statesOf(jobs, capped, CAPPED), ['running', 'running', ...Array(4).fill('waiting')]);
    assert.deepEqual(await positionsOf(jobs, capped.slice(2), CAPPED), [1, 2, 3, 4]);
    const started = () => namesOf(scene.starts().filter(({ tenant }) => tenant === 'capped')).sort();
    scene.release('a0');
    await until(started, ['a0', 'a1', 'a2']);
    await jobs.cancel(capped[3].id, CAPPED);
    await jobs.cancel(capped[1].id, CAPPED);
    await until(started, ['a0', 'a1', 'a2', 'a4']);
    scene.release();
    assert.equal(await jobs.result(capped[5].id, CAPPED), 'done a5');
  });

  it("runs a capped tenant's jobs in the order of their submission, even if some fail", LIMITED, async (t) => {
    const scene = await startScene(t, { workers: capOf(1) });
    const front = scene.jobs('charge', { target: await scene.join(), runs: false });
    const requests = tasks('a', 20).map((task, index) => ({ ...task, ...(index % 3 === 0 && { fails: 'declined' }) }));
    await submitAll(front, requests, CAPPED);
    scene.jobs('charge');
    scene.jobs('charge', { target: await scene.join({ workers: capOf(1) }) });
    await scene.worker({ capacity: 8 });
    await until(() => scene.starts().length, 20);
    assert.deepEqual(namesOf(scene.starts()), namesOf(requests));
  });

  it('counts each job once in the demand, also after the reporting process has left', LIMITED, async (t) => {
    const monitored = { server: { metrics: true } };
    const scene = await startScene(t, monitored);
    const first = await scene.join(monitored);
    await submitAll(scene.jobs('charge', { target: first }), tasks('a', 5, { waits: true }));
    const nodes = [first, scene.node, await scene.join(monitored)];
    const figures = () => [sumOf('demand', nodes), sumOf('waiting_calls', nodes)];
    await until(figures, [5, 5]);
    for (const target of nodes.slice(1)) scene.jobs('charge', { target });
    await settle();
    assert.deepEqual(figures(), [5, 5]);
    assert.ok(sumOf('longest_wait_seconds', nodes) >= 1);
    await nodes.shift().close();
    await until(figures, [5, 5]);
    nodes.push(await scene.worker({ capacity: 2, ...monitored }));
    await until(figures, [5, 3]);
    scene.release();
    await until(figures, [0, 0]);
  });

  it('counts the jobs of a pool in the demand of the cluster', LIMITED, async (t) => {
    const scene = await startScene(t, { server: { metrics: true } });
    await submitAll(scene.jobs('charge', { target: scene.pool() }), tasks('a', 5));
    await until(() => sumOf('demand', [scene.node]), 5);
  });

  it('does not count held jobs in the demand', LIMITED, async (t) => {
    const scene = await startScene(t, { server: { metrics: true }, workers: capOf(1) });
    await scene.worker({ capacity: 4 });
    await submitAll(scene.jobs('charge'), tasks('a', 5, { waits: true }), CAPPED);
    await until(() => scene.starts().length, 1);
    await settle();
    await until(() => sumOf('demand', [scene.node]), 1);
  });

  it('shows its waiting jobs in rpcnet cluster stat and on the dashboard', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker({ capacity: 2 });
    await submitAll(scene.jobs('charge'), tasks('a', 9, { waits: true }));
    await until(() => scene.starts().length, 2);
    await until(async () => {
      const { stdout } = await promisify(exec)(`${COMMAND} cluster stat ${scene.node.server.address}`, {
        cwd: PROJECT,
      });
      return /^StudioService +1 +2 of 2 +7 /m.test(stdout) || stdout;
    });
    const { address } = await scene.node.server.enableAdmin({ address: '127.0.0.1:0' });
    const { body } = await fetch(`http://${address}/api/stream`, { signal: t.signal });
    let events = '';
    for await (const text of body.pipeThrough(new TextDecoderStream())) {
      events += text;
      if (events.includes('"waitingCalls":7')) break;
    }
    assert.match(events, /"waitingCalls":7/);
  });

  it('names failing submissions and HTTP requests in rpcnet cluster stat, with their causes', LIMITED, async (t) => {
    const scene = await startScene(t, { redis: ['--appendonly', 'no'] });
    const jobs = scene.jobs('charge', { runs: false });
    const authenticate = () => Promise.reject(new Error('The login is down'));
    const gateway = new library.HttpGateway(scene.node, { authenticate, logger: scene.logger });
    gateway.routes('/jobs', jobs.methods, { list: true });
    // The command compares two samples, so the failures must go on while it runs.
    const failures = setInterval(() => {
      jobs.submit({ name: 'a' }, ACME).catch(() => undefined);
      void gateway.fetch(new Request('http://gateway/jobs/list'));
    }, 100);
    const stat = async (flags = '') => {
      const command = `${COMMAND} cluster stat ${scene.node.server.address} ${flags}`;
      return (await promisify(exec)(command, { cwd: PROJECT })).stdout;
    };
    const unfit = 'Redis is unfit, as the log explains';
    const bug = 'error INTERNAL at the gateway';
    try {
      await until(
        async () => (await stat()).replaceAll(/ \([\d.]+\/s\)/g, '').match(/^.* fail for .*/gm),
        [
          `100.0 % of the HTTP requests fail for their callers: ${bug}`,
          `100.0 % of the submissions of StudioService.charge fail for their callers: ${unfit}`,
        ],
      );
      await until(
        async () => {
          const { services, failing } = JSON.parse(await stat('--json'));
          const causes = failing.map(({ name, callerFaults }) => [name, callerFaults.causes]);
          return { services: services.map(({ name }) => name), causes: Object.fromEntries(causes) };
        },
        { services: ['StudioService'], causes: { 'http:': [[bug, 1]], 'submit:StudioService.charge': [[unfit, 1]] } },
      );
    } finally {
      clearInterval(failures);
    }
  });
});
