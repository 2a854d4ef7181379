// SEED chooses the jobs, the order of the kills and their moments. RPCNET_LEDGER_JOBS sets the
// number of jobs, with three kills for every 500.
import assert from 'node:assert/strict';
import { utimesSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { DEFAULT_SEED } from '../../support/bundled-sources.mjs';
import { DURABLE } from './redis-server.ts';
import { hashOf, indexesOf, page, range, startScene, TOGETHER, until } from './scene.ts';

const SEED = Number(process.env.SEED ?? DEFAULT_SEED);
const JOBS = Number(process.env.RPCNET_LEDGER_JOBS ?? 2_000);
const PARTS = 4;
const VICTIMS = range(Math.ceil(JOBS / 500)).flatMap(() => ['worker', 'gateway', 'redis']);
const METHODS = ['charge', 'render', 'count', 'transcribe'];
const TENANTS = ['acme', 'globex', 'initech'];

describe('a ledger of jobs', TOGETHER, () => {
  it('has no lost job, second run or wrong item after kills of workers, gateways and Redis', {
    timeout: 300_000,
  }, async (t) => {
    const scene = await startScene(t, { redis: DURABLE });
    const random = randomOf(SEED);
    const start = {
      worker: () => scene.spawn('worker', { capacity: 48 }),
      gateway: () => scene.spawn('gateway', { methods: METHODS, cap: 4 }),
    };
    const processes = {
      worker: await Promise.all(range(2).map(start.worker)),
      gateway: await Promise.all(range(2).map(start.gateway)),
    };
    let requests = 0;
    const balanced = (url: string, options) => {
      const { pathname, search } = new URL(url);
      return fetch(`${processes.gateway[requests++ % 2].url}${pathname}${search}`, options);
    };
    const apiOf = ({ method, tenant }, headers) =>
      page(`http://127.0.0.1/${method}`, tenant, { fetch: balanced, headers });
    async function killAndRestart(victim: string, index: number): Promise<void> {
      await (victim === 'redis' ? scene.redis : processes[victim][index]).kill();
      if (victim === 'redis') await sleep(300).then(() => scene.redis.start());
      else processes[victim][index] = await start[victim]();
    }

    const jobs = range(JOBS).map((index) => planJob(index, random));
    const victims = VICTIMS.map((victim) => [random(), victim]).sort(([a], [b]) => a - b);
    const giveUp = new AbortController();
    const signal = AbortSignal.any([t.signal, giveUp.signal]);
    const watching = [];
    for (const [round, [, victim]] of victims.entries()) {
      const batch = jobs.filter((_, index) => index % victims.length === round);
      // The kill follows one of the batch's submissions, so it meets work on a machine of any speed.
      const [moment, index] = [batch[Math.floor((0.3 + random() / 2) * batch.length)], Math.floor(random() * 2)];
      let restarted: Promise<void> | undefined;
      const submitNext = async (): Promise<void> => {
        for (let job = batch.shift(); job; job = batch.shift()) {
          await submit(job, apiOf(job, { 'idempotency-key': job.request.name }), signal);
          watching.push(watch(job, apiOf(job), signal));
          if (job === moment) restarted = killAndRestart(victim, index);
        }
      };
      await Promise.all(range(8).map(submitNext));
      await restarted;
    }
    const timer = setTimeout(() => giveUp.abort(), 90_000);
    await Promise.all(watching);
    clearTimeout(timer);

    const records = await readRecords(apiOf);
    const starts = Object.fromEntries(jobs.map(({ request }) => [request.name, 0]));
    for (const { name } of scene.starts()) starts[name]++;
    const entries = jobs.map((job) => ({ ...job, record: records.get(job.id), starts: starts[job.request.name] }));
    // A process that dies between a file and its record leaves the file to the removal of old files.
    const orphans = scene.files();
    const tallies = { seed: SEED, ...tallyOf(entries), orphans: orphans.length };
    t.diagnostic(JSON.stringify(tallies));
    assert.deepEqual(entries.flatMap(faultsOf), [], `SEED=${SEED}`);
    assert.equal(records.size, JOBS);
    assert.ok(tallies.aborted + tallies.repeated > 0, 'The kills have met no job');
    assert.ok(orphans.length < JOBS / 25, `${orphans.length} files have outlived their jobs`);
    for (const path of orphans) age(join(scene.uploads, path));
    scene.jobs('transcribe');
    await until(() => scene.files(), []);
  });

  it('shows each kind of fault', () => {
    const record = { state: 'succeeded', items: PARTS };
    const items = range(PARTS).map((index) => ({ index, text: '' }));
    const good = { method: 'count', request: { name: 'a' }, record, starts: 2, items };
    const charged = { method: 'charge', record: { ...record, items: 1 }, starts: 1, items: ['done a'] };
    assert.deepEqual([good, { ...good, ...charged }].flatMap(faultsOf), []);
    for (const change of [
      { record: undefined },
      { record: { ...record, state: 'running' } },
      { record: { ...record, state: 'failed', code: 'DATA_LOSS' }, code: 'DATA_LOSS' },
      { code: 'ABORTED' },
      { starts: 0 },
      { items: items.slice(1) },
      { items: [items[0], ...items.slice(0, -1)] },
      { method: 'transcribe' },
      { ...charged, starts: 2 },
      { ...charged, items: ['done b'] },
    ])
      assert.equal(faultsOf({ ...good, ...change }).length, 1, JSON.stringify(change));
  });
});

/** Returns numbers from 0 to 1 that depend only on the seed. */
function randomOf(seed: number): () => number {
  let count = 0;
  return () => Number.parseInt(hashOf(`${seed} ${count++}`).slice(0, 8), 16) / 2 ** 32;
}

function planJob(index: number, random: () => number) {
  const pick = (values) => values[Math.floor(random() * values.length)];
  const method = pick(['charge', 'charge', 'charge', 'render', 'render', 'count', 'count', 'transcribe']);
  const work = isStream(method) ? { parts: PARTS, ms: pick([0, 20, 80]) } : { ms: pick([0, 80, 300]) };
  return {
    method,
    tenant: random() < 0.06 ? 'capped' : pick(TENANTS),
    request: { name: `job-${index}`, ...work },
    items: [],
  };
}

function isStream(method: string): boolean {
  return method === 'count' || method === 'transcribe';
}

/** Repeats a task while a gateway or Redis is down, as a user would. */
async function persist(task, signal?: AbortSignal) {
  for (; ; await sleep(200, undefined, { signal }))
    try {
      return await task();
    } catch (error) {
      if (error.code !== 'UNAVAILABLE') throw error;
    }
}

async function submit(job, api, signal: AbortSignal): Promise<void> {
  const options = job.method === 'transcribe' ? { file: new Blob([job.request.name]) } : {};
  job.id = (await persist(() => api.call('submit', job.request, options), signal)).id;
}

/** The page's client continues a broken stream itself. It does not repeat its first request. */
async function watch(job, api, signal: AbortSignal): Promise<void> {
  job.resumes = 0;
  const options = { signal: AbortSignal.any([signal]), resumeTimeoutMs: 0, onResume: () => job.resumes++ };
  const read = async () => {
    for await (const item of api.stream('watch', { id: job.id, from: job.items.length }, options)) job.items.push(item);
  };
  job.code = await persist(read, options.signal).catch(({ code }) => code);
}

async function readRecords(apiOf) {
  const records = new Map();
  for (const method of METHODS)
    for (const tenant of [...TENANTS, 'capped']) {
      const list = (request) => persist(() => apiOf({ method, tenant }).call('list', request));
      for (let jobs = await list({}); jobs.length > 0; jobs = await list({ after: jobs.at(-1).id }))
        for (const job of jobs) records.set(job.id, job);
    }
  return records;
}

/** Compares a job's record with the starts of its handler, and with what its watcher has seen. */
function faultsOf({ method, tenant, request: { name }, record, starts, items, code }): string[] {
  const text = method === 'transcribe' ? hashOf(name) : '';
  const all = isStream(method) ? range(PARTS).map((index) => ({ index, text })) : [`done ${name}`];
  const hasSucceeded = record?.state === 'succeeded';
  const expected = hasSucceeded ? all : all.slice(0, record?.items);
  const [fault] =
    Object.entries({
      'is lost': record === undefined,
      'has neither succeeded nor been interrupted': !hasSucceeded && record?.code !== 'ABORTED',
      'has another end for its watcher': code !== record?.code,
      'has succeeded without a start': hasSucceeded && starts === 0,
      'has started twice': method === 'charge' && starts > 1,
      'has wrong items': JSON.stringify(items) !== JSON.stringify(expected),
    }).find(([, isFound]) => isFound) ?? [];
  const facts = JSON.stringify({
    method,
    tenant,
    record,
    starts,
    code,
    items: isStream(method) ? indexesOf(items) : items,
  });
  return fault ? [`${name} ${fault}: ${facts}`] : [];
}

function tallyOf(entries) {
  const count = (holds) => entries.filter(holds).length;
  return {
    succeeded: count(({ record }) => record?.state === 'succeeded'),
    aborted: count(({ record }) => record?.code === 'ABORTED'),
    abortedRepeatable: count(({ method, record }) => method !== 'charge' && record?.code === 'ABORTED'),
    repeated: count(({ starts }) => starts > 1),
    resumedWatchers: count(({ resumes }) => resumes > 0),
    items: entries.reduce((sum, { items }) => sum + items.length, 0),
  };
}

/** Makes a file two hours old, unless a runner has just removed it. */
function age(path: string): void {
  const time = new Date(Date.now() - 7_200_000);
  try {
    utimesSync(path, time, time);
  } catch (error) {
    if (error.code !== 'ENOENT') throw error;
  }
}
