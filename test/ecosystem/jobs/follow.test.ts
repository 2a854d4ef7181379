import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { generated, library } from './installed.ts';
import {
  ACME,
  ADA,
  BOB,
  collect,
  FEW_TOGETHER,
  follow,
  LIMITED,
  range,
  startScene,
  submitAll,
  until,
} from './scene.ts';

const { httpClient, resume } = library;

/** Shortens events to texts such as `waiting 2`, `running` and `item 0`. */
function summaryOf(events): string[] {
  return events.map(({ kind, status, item }) => {
    if (kind === 'item') return `item ${item.index ?? item}`;
    return [status.state, status.position].filter(Boolean).join(' ');
  });
}

const lastOf = ({ items }) => summaryOf(items).at(-1);

describe('the stream of follow', FEW_TOGETHER, () => {
  it('has each position, the start, the items and then the end', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('count');
    const requests = ['a', 'b'].map((name) => ({ name, parts: 2, waits: true }));
    const [, second] = await submitAll(jobs, requests, ADA);
    const follower = follow(jobs.follow(second.id, ADA));
    await until(() => lastOf(follower), 'waiting 2');
    await scene.worker({ capacity: 1 });
    await until(() => lastOf(follower), 'waiting 1');
    scene.release('a');
    await until(() => lastOf(follower), 'running');
    scene.release('b');
    assert.equal(await follower.ended, undefined);
    assert.deepEqual(summaryOf(follower.items).slice(-4), ['running', 'item 0', 'item 1', 'succeeded']);
    assert.deepEqual(follower.items.at(-1), {
      kind: 'status',
      status: await jobs.status(second.id, ADA),
      nextIndex: 2,
    });
  });

  it('shows a job as waiting while its worker is dead and the other one is busy', LIMITED, async (t) => {
    const scene = await startScene(t);
    const worker = await scene.spawn('worker', { capacity: 1 });
    const jobs = scene.jobs('count', { resume });
    const { id } = await jobs.submit({ name: 'a', parts: 2, pauses: [1] }, ACME);
    const follower = follow(jobs.follow(id, ACME));
    await until(() => lastOf(follower), 'item 0');
    await scene.worker({ capacity: 1 });
    await jobs.submit({ name: 'other', parts: 1, waits: true }, ACME);
    await until(() => scene.starts('other').length, 1);
    await worker.kill();
    await until(() => lastOf(follower).startsWith('waiting'));
    const idsIn = async (state) => (await jobs.list({ ...ACME, state })).map((job) => job.id);
    await until(() => idsIn('waiting'), [id]);
    scene.release('other');
    await until(() => lastOf(follower), 'running');
    await until(() => idsIn('running'), [id]);
    scene.release('a');
    await follower.ended;
    assert.deepEqual(summaryOf(follower.items).slice(-2), ['item 1', 'succeeded']);
  });

  it('says which items are from an interrupted run, even if another worker is free at once', LIMITED, async (t) => {
    const scene = await startScene(t);
    const worker = await scene.spawn('worker', { capacity: 1 });
    const jobs = scene.jobs('count', { resume });
    const { id } = await jobs.submit({ name: 'a', parts: 3, pauses: [2] }, ACME);
    const follower = follow(jobs.follow(id, ACME));
    await until(() => lastOf(follower), 'item 1');
    assert.equal((await jobs.status(id, ACME)).firstItemOfRun, undefined);
    await scene.worker({ capacity: 1 });
    await worker.kill();
    await until(() => [lastOf(follower), follower.items.at(-1).status?.firstItemOfRun], ['running', 2]);
    scene.release();
    await follower.ended;
    assert.equal(follower.items.at(-1).status.firstItemOfRun, undefined);
  });

  it('ends after a cancellation, and throws the error after a failure', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('count');
    const [cancelled, failed] = await submitAll(jobs, [
      { name: 'a', parts: 1 },
      { name: 'b', parts: 1, fails: 'declined' },
    ]);
    await jobs.cancel(cancelled.id, ACME);
    assert.deepEqual(summaryOf(await collect(jobs.follow(cancelled.id, ACME))), ['cancelled']);
    await scene.worker();
    const follower = follow(jobs.follow(failed.id, ACME));
    assert.deepEqual((await follower.ended).details, { kind: 'declined', name: 'b' });
    assert.deepEqual(summaryOf(follower.items).slice(-2), ['item 0', 'failed']);
  });

  it('has the final status only after all of many items, and begins at from', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const jobs = scene.jobs('count');
    const { id } = await jobs.submit({ name: 'a', parts: 700 }, ACME);
    await jobs.result(id, ACME);
    const expected = [...range(600).map((index) => `item ${100 + index}`), 'succeeded'];
    assert.deepEqual(summaryOf(await collect(jobs.follow(id, { ...ACME, from: 100 }))), expected);
  });

  it("refuses another user's job and wrong options, and ends at its timeout", LIMITED, async (t) => {
    const jobs = (await startScene(t)).jobs('charge');
    const { id } = await jobs.submit({ name: 'a' }, ADA);
    await assert.rejects(collect(jobs.follow(id, BOB)), { code: 'NOT_FOUND' });
    await assert.rejects(collect(jobs.follow(id, { ...ADA, form: 1 })), { code: 'INVALID_ARGUMENT' });
    await assert.rejects(collect(jobs.follow(id, { ...ADA, timeoutMs: 300 })), { code: 'DEADLINE_EXCEEDED' });
  });

  it("has the positions of jobs that their tenant's cap holds back", LIMITED, async (t) => {
    const scene = await startScene(t, { workers: { tenantLimits: () => ({ maxRunningCalls: 1 }) } });
    await scene.worker({ capacity: 4 });
    const jobs = scene.jobs('charge');
    const submitted = await submitAll(
      jobs,
      range(4).map((index) => ({ name: `job-${index}`, waits: true })),
    );
    const followers = submitted.map(({ id }) => follow(jobs.follow(id, ACME)));
    await until(() => followers.map(lastOf), ['running', 'waiting 1', 'waiting 2', 'waiting 3']);
    scene.release('job-0');
    await until(() => followers.map(lastOf), ['succeeded', 'running', 'waiting 1', 'waiting 2']);
  });

  it('continues at another gateway without a lost or repeated item', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const [runner, ...fronts] = [true, false, false].map((runs) => scene.jobs('count', { runs }));
    const urls = [];
    for (const jobs of fronts) {
      const gateway = new library.HttpGateway(scene.node, { authenticate: () => ACME, logger: scene.logger });
      urls.push(await scene.listen(gateway.routes('/api', jobs.methods, { follow: true })));
    }
    const toFirstGateway = (url, init) => fetch(url.replace('http://gateway', urls[0]), init);
    const api = httpClient('http://gateway/api', { fetch: toFirstGateway });
    const { id } = await runner.submit({ name: 'a', parts: 4, pauses: [0, 2] }, ACME);
    const follower = follow(api.stream('follow', { id }));
    await until(() => lastOf(follower), 'running');
    scene.release('a.0');
    await until(() => lastOf(follower), 'item 1');
    urls.shift();
    await fronts[0].close();
    scene.release();
    assert.equal(await follower.ended, undefined);
    const seen = summaryOf(follower.items).filter((text) => !/running|waiting/.test(text));
    assert.deepEqual(seen, ['item 0', 'item 1', 'item 2', 'item 3', 'succeeded']);
  });

  it('gives a page each item in the same JSON as watch does', LIMITED, async (t) => {
    const definition = `import type { Service, Stream } from 'rpcnet';
      export interface ScanService extends Service {
        pages(): Stream<{ page: bigint; at: Date; bytes: Uint8Array; sizes: Map<number, string> }>;
      }`;
    const { scanMethods, scanService } = await generated('scan', definition);
    const scene = await startScene(t);
    async function* pages() {
      yield { page: 1n, at: new Date(0), bytes: Uint8Array.of(1, 2), sizes: new Map([[1, 'A4']]) };
    }
    await scene.worker({ service: scanService({ pages }) });
    const api = (await scene.pagesOf(scene.jobs(scanMethods.pages)))(ADA);
    const { id } = await api.call('submit', {});
    const [item] = await collect(api.stream('watch', { id }));
    assert.deepEqual(await collect(api.stream('follow', { id })), [
      { kind: 'item', item, nextIndex: 1 },
      { kind: 'status', status: await api.call('status', { id }), nextIndex: 1 },
    ]);
  });

  it('moves a crowd of waiting followers with fewer commands than there are followers', LIMITED, async (t) => {
    const scene = await startScene(t, { redis: [] });
    const jobs = scene.jobs('charge', { runs: false });
    const [first, ...others] = await Promise.all(range(1_501).map(() => jobs.submit({ name: 'a' }, ACME)));
    const followers = others.map(({ id }) => follow(jobs.follow(id, ACME)));
    const positionsAfter = (count: number) => others.map(({ position }) => `waiting ${position - count}`);
    await until(() => followers.map(lastOf), positionsAfter(0));
    // Each follower reads its job once more when its subscription has begun.
    const reads = async () => Number(/calls=(\d+)/.exec(await scene.redis.info('cmdstat_hmget'))[1]);
    await until(async () => {
      const before = await reads();
      await sleep(2_500);
      return (await reads()) - before < 100;
    });
    const before = await reads();
    await jobs.cancel(first.id, ACME);
    await until(() => followers.map(lastOf), positionsAfter(1));
    assert.ok((await reads()) - before < followers.length / 2);
  });
});
