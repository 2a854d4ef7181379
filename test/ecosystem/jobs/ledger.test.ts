// SEED chooses the jobs, the order of the kills and their moments. RPCNET_LEDGER_JOBS sets the
// number of jobs, with three kills for every 500.
import assert from 'node:assert/strict';
import { readFileSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { DEFAULT_SEED } from '../../support/bundled-sources.mjs';
import { DURABLE } from './redis-server.ts';
import { hashOf, indexesOf, page, range, startScene, TOGETHER, until } from './scene.ts';

const SEED = Number(process.env.SEED ?? DEFAULT_SEED);
const JOBS = Number(process.env.RPCNET_LEDGER_JOBS ?? 2_000);
const PARTS = 4;
const VICTIMS = range(Math.ceil(JOBS / 500)).flatMap(() => ['worker', 'gateway', 'redis']);
const METHODS = ['charge', 'render', 'count', 'transcribe'];
const TENANTS = ['acme', 'globex', 'initech'];
/** The user of every page. */
const USER = { id: 'ada' };

describe('a ledger of jobs', TOGETHER, () => {
  it('has no lost job, second run, wrong item, wrong report or wrong bill after kills of workers, gateways and Redis', {
    timeout: 400_000,
  }, async (t) => {
    const scene = await startScene(t, { redis: DURABLE });
    const random = randomOf(SEED);
    const books = join(scene.folder, 'books');
    writeFileSync(books, '');
    const start = {
      worker: () => scene.spawn('worker', { capacity: 48, books }),
      gateway: () => scene.spawn('gateway', { methods: METHODS, cap: 4, books }),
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
    const cancelling = [];
    for (const [round, [, victim]] of victims.entries()) {
      const batch = jobs.filter((_, index) => index % victims.length === round);
      // The kill follows one of the batch's submissions, so it meets work on a machine of any speed.
      const [moment, index] = [batch[Math.floor((0.3 + random() / 2) * batch.length)], Math.floor(random() * 2)];
      let restarted: Promise<void> | undefined;
      const submitNext = async (): Promise<void> => {
        for (let job = batch.shift(); job; job = batch.shift()) {
          await submit(job, apiOf(job, { 'idempotency-key': job.request.name }), signal);
          watching.push(watch(job, apiOf(job), signal));
          if (job.cancelAfterMs !== undefined) cancelling.push(cancel(job, apiOf(job), signal));
          if (job === moment) restarted = killAndRestart(victim, index);
        }
      };
      await Promise.all(range(8).map(submitNext));
      await restarted;
    }
    const timer = setTimeout(() => giveUp.abort(), 90_000);
    await Promise.all([...watching, ...cancelling]);
    clearTimeout(timer);
    const accounts = await waitForReports(books, jobs);

    const records = await readRecords(apiOf);
    const starts = Object.fromEntries(jobs.map(({ request }) => [request.name, 0]));
    for (const { name } of scene.starts()) starts[name]++;
    const entries = jobs.map((job) => ({
      ...job,
      record: records.get(job.id),
      starts: starts[job.request.name],
      account: accounts.get(job.id) ?? createAccount(),
    }));
    // A process that dies between a file and its record leaves the file to the removal of old files.
    const orphans = scene.files();
    const tallies = { seed: SEED, ...tallyOf(entries), orphans: orphans.length };
    t.diagnostic(JSON.stringify(tallies));
    assert.deepEqual(entries.flatMap(faultsOf), [], `SEED=${SEED}`);
    assert.deepEqual(entries.flatMap(billingFaultsOf), [], `SEED=${SEED}`);
    assert.equal(records.size, JOBS);
    assert.equal(accounts.size, JOBS, 'The books name an id that no job has');
    assert.ok(tallies.cancelled > 0, 'The cancellations have met no open job');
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
    const cancelled = { record: { ...record, state: 'cancelled' }, code: 'ABORTED', stateAtCancel: 'cancelled' };
    assert.deepEqual([good, { ...good, ...charged }, { ...good, ...cancelled }].flatMap(faultsOf), []);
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
      { ...cancelled, stateAtCancel: undefined },
      { ...cancelled, code: undefined },
      { stateAtCancel: 'cancelled' },
    ])
      assert.equal(faultsOf({ ...good, ...change }).length, 1, JSON.stringify(change));
  });

  it('shows each kind of wrong report and wrong bill', () => {
    const job = { method: 'render', tenant: 'acme', request: { name: 'a' }, starts: 1 };
    const facts = { tenant: 'acme', user: USER, request: job.request };
    const success = { ...facts, state: 'succeeded', result: 'done a' };
    const failure = { ...facts, state: 'failed', code: 'ABORTED' };
    const paid = (change = {}) => ({
      ...job,
      record: { state: 'succeeded' },
      items: ['done a'],
      account: { charges: 1, refunds: 0, reports: [success], ...change },
    });
    const refunded = (change = {}) => ({
      ...job,
      record: { state: 'failed', code: 'ABORTED' },
      items: [],
      account: { charges: 1, refunds: 1, reports: [failure], ...change },
    });
    const repeated = [paid({ charges: 2, reports: [success, success] }), refunded({ refunds: 2 })];
    assert.deepEqual([paid(), refunded(), ...repeated].flatMap(billingFaultsOf), []);
    for (const [entry, fault] of [
      [paid({ reports: [] }), 'is not reported'],
      [paid({ reports: [success, failure] }), 'has a wrong report'],
      [paid({ reports: [{ ...success, result: 'done b' }] }), 'has a wrong report'],
      [paid({ reports: [{ ...success, tenant: 'globex' }] }), 'has a wrong report'],
      [paid({ reports: [{ ...success, user: { id: 'bob' } }] }), 'has a wrong report'],
      [paid({ reports: [{ ...success, request: { name: 'b' } }] }), 'has a wrong report'],
      [refunded({ reports: [{ ...failure, state: 'cancelled' }] }), 'has a wrong report'],
      [refunded({ reports: [{ ...failure, code: 'UNKNOWN' }] }), 'has a wrong report'],
      [{ ...paid(), starts: 2 }, 'has run without its id'],
      [{ ...paid({ charges: 2 }), method: 'charge' }, 'has reached a worker twice'],
      [paid({ refunds: 1 }), 'has succeeded for free'],
      [refunded({ refunds: 0 }), 'is billed without success'],
    ])
      assert.match(billingFaultsOf(entry).join(), new RegExp(`^a ${fault}:`, 'u'));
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
    cancelAfterMs: random() < 0.05 ? pick([0, 50, 300]) : undefined,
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

async function cancel(job, api, signal: AbortSignal): Promise<void> {
  await sleep(job.cancelAfterMs);
  job.stateAtCancel = (await persist(() => api.call('cancel', { id: job.id }), signal)).state;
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

/** Returns the accounts once every job is reported, or after 90 s. A killed `onEnd` is repeated late. */
async function waitForReports(books: string, jobs) {
  const deadline = performance.now() + 90_000;
  for (; ; await sleep(500)) {
    const accounts = readAccounts(books);
    const isComplete = jobs.every(({ id }) => accounts.get(id)?.reports.length > 0);
    if (isComplete || performance.now() > deadline) return accounts;
  }
}

/** Sums up what project/program.mjs has booked for each id. */
function readAccounts(books: string) {
  const accounts = new Map();
  for (const line of readFileSync(books, 'utf8').split('\n').slice(0, -1)) {
    const { event, id, report } = JSON.parse(line);
    const account = accounts.get(id) ?? createAccount();
    accounts.set(id, account);
    if (event === 'charge') account.charges++;
    if (event === 'begin') account.onEndCalls++;
    if (event === 'refund') account.refunds++;
    if (event === 'report') account.reports.push(report);
  }
  return accounts;
}

function createAccount() {
  return { charges: 0, refunds: 0, onEndCalls: 0, reports: [] };
}

/** The id is the idempotency key of the charge and of the refund, so each counts once, in any order. */
function isBilled({ charges, refunds }): boolean {
  return charges > 0 && refunds === 0;
}

/** Compares a job's record with what `onEnd` has been told, and with the job's bill. */
function billingFaultsOf({ method, tenant, request, record, starts, items, account }): string[] {
  const hasSucceeded = record?.state === 'succeeded';
  const expected = {
    state: record?.state,
    tenant,
    user: USER,
    request,
    ...(hasSucceeded && { result: items.at(-1) }),
    ...(record?.state === 'failed' && { code: record.code }),
  };
  const [fault] =
    Object.entries({
      'is not reported': account.reports.length === 0,
      'has a wrong report': account.reports.some((report) => !isDeepStrictEqual(report, expected)),
      'has run without its id': account.charges < starts,
      'has reached a worker twice': method === 'charge' && account.charges > 1,
      'has succeeded for free': hasSucceeded && !isBilled(account),
      'is billed without success': !hasSucceeded && isBilled(account),
    }).find(([, isFound]) => isFound) ?? [];
  return fault ? [`${request.name} ${fault}: ${JSON.stringify({ method, expected, starts, account })}`] : [];
}

/** Compares a job's record with the starts of its handler, and with what its watcher has seen. */
function faultsOf({ method, tenant, request: { name }, record, starts, items, code, stateAtCancel }): string[] {
  const text = method === 'transcribe' ? hashOf(name) : '';
  const all = isStream(method) ? range(PARTS).map((index) => ({ index, text })) : [`done ${name}`];
  const hasSucceeded = record?.state === 'succeeded';
  const isCancelled = record?.state === 'cancelled';
  const expected = hasSucceeded ? all : all.slice(0, record?.items);
  const [fault] =
    Object.entries({
      'is lost': record === undefined,
      'has another state than its cancellation has returned':
        stateAtCancel !== undefined && stateAtCancel !== record?.state,
      'is cancelled without a request': isCancelled && stateAtCancel === undefined,
      'has neither succeeded nor been interrupted': !hasSucceeded && !isCancelled && record?.code !== 'ABORTED',
      'has another end for its watcher': code !== (isCancelled ? 'ABORTED' : record?.code),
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
    cancelled: count(({ record }) => record?.state === 'cancelled'),
    reported: count(({ account }) => account.reports.length > 0),
    repeatedReports: count(({ account }) => account.onEndCalls > 1),
    billed: count(({ account }) => isBilled(account)),
    refunded: count(({ account }) => account.charges > 0 && account.refunds > 0),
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
