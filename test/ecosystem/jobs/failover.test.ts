// Redis fails over while jobs wait, run and are watched. No `Jobs` is created again, and the
// replica has every job before the failover begins.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { describe, it, type TestContext } from 'node:test';
import { ACME, follow, indexesOf, page, range, TOGETHER, until } from './scene.ts';
import {
  addressOf,
  GROUP,
  primaryPortOf,
  replacePrimary,
  startPair,
  startSentinel,
  waitForReplica,
} from './sentinel.ts';

const OPTIONS = { timeout: 240_000 };
const WAITING = range(5).map((index) => `waiting-${index}`);

describe('jobs, when Redis fails over to its replica', TOGETHER, () => {
  for (const [fault, title] of [
    ['kill', 'killed'],
    ['freeze', 'frozen'],
  ])
    it(`go on after Sentinel has replaced a ${title} primary`, OPTIONS, async (t) => {
      const pair = await startPair(t);
      const sentinel = await startSentinel(t, pair);
      await expectJobsToOutlast(pair, addressOf(sentinel), async () => {
        await pair.primary[fault]();
        await replacePrimary(sentinel, pair);
      });
    });

  it('go on after SENTINEL FAILOVER, while the old primary still accepts writes', OPTIONS, async (t) => {
    const pair = await startPair(t);
    const sentinel = await startSentinel(t, pair);
    await expectJobsToOutlast(pair, addressOf(sentinel), async () => {
      await until(() => sentinel.call('SENTINEL', 'FAILOVER', GROUP), 'OK');
      await until(() => primaryPortOf(sentinel), pair.replica.port);
    });
  });

  it('reach the primary although the first Sentinel hangs', OPTIONS, async (t) => {
    const pair = await startPair(t);
    const [hung, healthy] = await Promise.all([startSentinel(t, pair), startSentinel(t, pair)]);
    hung.freeze();
    const sentinels = [hung, healthy].map(({ port }) => ({ host: '127.0.0.1', port }));
    const jobs = pair.scene.jobs('charge', { redis: { sentinels, name: GROUP } });
    await pair.scene.worker();
    const { id } = await submit(jobs, { name: 'a' });
    assert.equal(await jobs.result(id, ACME), 'done a');
  });

  it('connect again after ioredis has given up, as it does if a failover meets a reconnect', OPTIONS, async (t) => {
    const pair = await startPair(t);
    const sentinel = await startSentinel(t, pair);
    // The address first leads to a Redis that is no Sentinel, so the search fails, and ioredis ends.
    const endpoint = await startEndpoint(t, pair.replica.port);
    const sentinels = [{ host: '127.0.0.1', port: Number(new URL(endpoint.url).port) }];
    const redis = { sentinels, name: GROUP, sentinelRetryStrategy: () => null };
    const jobs = pair.scene.jobs('charge', { redis, runs: false });
    await assert.rejects(jobs.list(ACME), { code: 'UNAVAILABLE' });
    endpoint.targetPort = sentinel.port;
    assert.equal((await submit(jobs, { name: 'a' })).state, 'waiting');
  });

  it('go on when the address moves, and open connections stay at the demoted primary', OPTIONS, async (t) => {
    const pair = await startPair(t);
    const endpoint = await startEndpoint(t, pair.primary.port);
    await expectJobsToOutlast(pair, endpoint.url, async () => {
      await pair.primary.call('FAILOVER');
      await until(() => pair.replica.info('role'), 'master');
      endpoint.targetPort = pair.replica.port;
    });
  });
});

/** Brings jobs into every state, lets `failOver` promote the replica, and follows each job to its end. */
async function expectJobsToOutlast({ scene, primary, replica }, redis, failOver: () => Promise<void>): Promise<void> {
  const { charge, count, front, reports } = await startJobs(scene, redis);
  const api = page(`${await scene.gateway({ count: front })}/count`);
  const ended = await submit(charge, { name: 'ended' });
  await until(() => reports.hasFailedOnce);
  const stream = await submit(count, { name: 'stream', parts: 6, pauses: [2] });
  const running = await submit(charge, { name: 'running', waits: true });
  const watchers = [follow(count.watch(stream.id, ACME)), follow(api.stream('watch', { id: stream.id }))];
  await until(() => [...watchers.map(({ items }) => items.length), scene.starts().length], [2, 2, 3]);
  const waiting = await Promise.all(WAITING.map((name) => submit(charge, { name })));
  const unwanted = await submit(charge, { name: 'unwanted' });
  const results = [running, ...waiting].map(({ id }) => charge.result(id, ACME).catch((error) => error));
  await waitForReplica(primary);

  await failOver();
  reports.hasFailedOver = true;

  await until(async () => (await charge.cancel(unwanted.id, ACME)).state, 'cancelled');
  await submit(front, { name: 'later', parts: 1 });
  scene.release();
  await until(() => reports.states, {
    ...Object.fromEntries(['ended', 'stream', 'running', 'later', ...WAITING].map((name) => [name, 'succeeded'])),
    unwanted: 'cancelled',
  });
  assert.deepEqual(
    await Promise.all(results),
    ['running', ...WAITING].map((name) => `done ${name}`),
  );
  for (const watcher of watchers) {
    assert.equal(await watcher.ended, undefined);
    assert.deepEqual(indexesOf(watcher.items), range(6));
  }
  const startedNames = scene.starts().map(({ name }) => name);
  assert.deepEqual(startedNames.sort(), ['ended', 'later', 'running', 'stream', ...WAITING]);

  // These read the new primary itself, so they miss whatever was written to the old one.
  const statesAtReplica = (method: string) => {
    const reader = scene.jobs(method, { redis: replica.url, runs: false });
    return async () => (await reader.list(ACME)).map(({ state }) => state);
  };
  await until(statesAtReplica('count'), ['succeeded', 'succeeded']);
  await until(statesAtReplica('charge'), ['cancelled', ...[ended, running, ...waiting].map(() => 'succeeded')]);
}

/** Repeats a submission under one key until it is accepted, as a user would. */
async function submit(jobs, request) {
  let status: unknown;
  await until(async () => {
    status = await jobs.submit(request, { ...ACME, key: request.name });
    return true;
  });
  return status;
}

/**
 * Starts a worker with two slots, and two runners for each method. `front` only submits and reads.
 * `onEnd` fails until the failover, so the report of a job that has ended before must outlast it.
 */
async function startJobs(scene, redis) {
  const reports = { states: {}, hasFailedOnce: false, hasFailedOver: false };
  const onEnd = ({ request, state }): void => {
    reports.hasFailedOnce = true;
    if (!reports.hasFailedOver) throw new Error('The webhook is down');
    reports.states[request.name] = state;
  };
  await scene.worker({ capacity: 2 });
  const pool = scene.pool();
  for (const method of ['charge', 'count']) scene.jobs(method, { redis, onEnd, target: pool });
  return {
    charge: scene.jobs('charge', { redis, onEnd }),
    count: scene.jobs('count', { redis, onEnd }),
    front: scene.jobs('count', { redis, runs: false }),
    reports,
  };
}

/** Stands in for a hosted service's name in DNS: only new connections follow `targetPort`. */
async function startEndpoint(t: TestContext, targetPort: number) {
  const endpoint = { url: '', targetPort };
  const proxy = createServer({ noDelay: true }, (client) => {
    const server = connect({ port: endpoint.targetPort, host: '127.0.0.1', noDelay: true });
    client.on('error', () => server.destroy()).pipe(server);
    server.on('error', () => client.destroy()).pipe(client);
  });
  t.after(() => proxy.close());
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  endpoint.url = `redis://127.0.0.1:${proxy.address().port}`;
  return endpoint;
}
