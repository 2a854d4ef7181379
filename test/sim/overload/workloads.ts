// Workloads that the order of waiting calls can harm: batches with bounded concurrency, a burst,
// long calls and frequent cancellations. `by` says whether callers give up by a timeout or a signal.
import { endedWithin, failures, Mesh, serviceOf, successes } from './mesh.ts';

const [Jobs, Orders] = ['Jobs', 'Orders'].map((name) => serviceOf(name));

async function start({ seed = 1, by = 'timeout', workers = 2, slots = 2 }) {
  const mesh = new Mesh(seed);
  const jobs = (await mesh.node('seed')).client(Jobs);
  const begun = [];
  const nodes = [];
  for (let id = 0; id < workers; id++)
    nodes.push(await mesh.worker(`w${id}`, mesh.serve(Jobs, { capacity: slots, onBegin: (ms) => begun.push(ms) })));
  const within = (ms, how = by) =>
    how === 'signal' ? { signal: mesh.abortAfter(Math.round(ms)), timeoutMs: 0 } : { timeoutMs: ms };
  return { mesh, jobs, begun, nodes, within };
}

const failedShare = (outcomes) => failures(outcomes) / outcomes.length;

/** The share of the calls that began after a later call. Requests grow with the order of the calls. */
function outOfOrder(requests) {
  let highest = 0;
  const overtaken = requests.filter((request) => {
    highest = Math.max(highest, request);
    return request < highest;
  });
  return overtaken.length / requests.length;
}

/**
 * One of two workers is away for two timeouts. Returns the share of failed calls during the outage,
 * and from two to seven timeouts after it. A share `early` of the calls is cancelled early, and
 * counts as successful.
 */
export async function batchAfterOutage({ loops, workMs, limitMs, early = 0, ...options }) {
  const { mesh, jobs, nodes, within } = await start(options);
  const { health } = nodes[1].server;
  mesh.network.clock.schedule(1_500 + limitMs, () => health.set('', 'NOT_SERVING'));
  mesh.network.clock.schedule(1_500 + 3 * limitMs, () => health.set('', 'SERVING'));
  const cancelled = () => jobs.run(workMs, within((2 / 3) * limitMs * mesh.random.next(), 'signal')).catch(() => {});
  const outcomes = await mesh.loops(loops, 10 * limitMs, () =>
    mesh.random.next() < early ? cancelled() : jobs.run(workMs, within(limitMs)),
  );
  return {
    during: failedShare(endedWithin(outcomes, limitMs, 4 * limitMs)),
    after: failedShare(endedWithin(outcomes, 5 * limitMs, 10 * limitMs)),
  };
}

/** The share of the calls that succeed if 64 loops make the wait slightly longer than the timeout. */
export async function batchAboveTimeout(options) {
  const { mesh, jobs, within } = await start(options);
  return 1 - failedShare(endedWithin(await mesh.loops(64, 40_000, () => jobs.run(200, within(3_000))), 0, 40_000));
}

/** Calls of 40 loops are 12 times slower for 20 s. Returns the failed share of each 15 s after that. */
export async function batchAfterSlowPeriod(options) {
  const { mesh, jobs, within } = await start(options);
  const outcomes = await mesh.loops(40, 69_000, (at) =>
    jobs.run(at > 4_000 && at < 24_000 ? 2_500 : 200, within(3_000)),
  );
  return [24_000, 39_000, 54_000].map((from) => failedShare(endedWithin(outcomes, from, from + 15_000)));
}

/**
 * The handler that 20 loops call makes two calls of its own, which are slow for 6 s. Returns the
 * share of failed calls from 10 s after that.
 */
export async function nestedBatchAfterSlowPeriod(options) {
  const { mesh, within } = await start(options);
  const run = async (ms, context) => {
    await jobs.run(ms, context.callOptions());
    return jobs.run(ms, context.callOptions());
  };
  const jobs = (await mesh.worker('orders', mesh.serve(Orders, { run }))).client(Jobs);
  const orders = mesh.pool('batch').client(Orders);
  const outcomes = await mesh.loops(20, 40_000, (at) =>
    orders.run(at > 4_000 && at < 10_000 ? 700 : 200, within(3_000)),
  );
  return failedShare(endedWithin(outcomes, 20_000, 40_000));
}

/** About 200 calls of 2 s arrive within 20 s, and have 30 s each. */
export async function burst(options) {
  const { mesh, jobs, begun, within } = await start(options);
  const [outcomes] = await mesh.offer(20_000, [10, () => jobs.run(2_000, within(30_000))]);
  return { calls: outcomes.length, succeeded: successes(outcomes), begunAndLost: begun.length - successes(outcomes) };
}

/** The share of the capacity that succeeds if a call of 1 s takes much of its `limitMs`. */
export async function longCalls({ limitMs, load, workers = 2, slots = 2, ...options }) {
  const { mesh, jobs, within } = await start({ ...options, workers, slots });
  const [outcomes] = await mesh.offer(120_000, [workers * slots * load, () => jobs.run(1_000, within(limitMs))]);
  return successes(endedWithin(outcomes, 15_000, 120_000)) / 105 / (workers * slots);
}

/** What happens to six calls a second while five others are cancelled each second. */
export async function besideCancellations(options) {
  const { mesh, jobs, begun, within } = await start(options);
  // The fraction of the request tells the calls apart.
  const steady = (id) => jobs.run(400 + id / 1e4, within(30_000));
  const [outcomes] = await mesh.offer(
    60_000,
    [6, steady],
    [5, () => jobs.run(399, within(200 + 600 * mesh.random.next(), 'signal'))],
  );
  return { outOfOrder: outOfOrder(begun.filter((ms) => ms >= 400)), failed: failures(outcomes) };
}

/**
 * 40 users share 8 slots for chats of 5 s, so in order of arrival every chat ends within its limit of
 * 30 s. In a share `stopped` of the chats, the user presses stop at a random time within 25 s.
 * Returns the share of the other chats that fail.
 */
export async function chatsWithStopButton({ stopped, ...options }) {
  const { mesh, jobs, within } = await start({ ...options, slots: 4 });
  const chat = async () => {
    if (mesh.random.next() >= stopped) return jobs.run(5_000, within(30_000));
    return jobs.run(5_000, within(25_000 * mesh.random.next(), 'signal')).catch(() => 'stopped');
  };
  const outcomes = endedWithin(await mesh.loops(40, 540_000, chat), 180_000, 540_000);
  return failedShare(outcomes.filter(({ value }) => value !== 'stopped'));
}

/** The share of the calls of 30 loops that run out of order, if one call in twenty is cancelled. */
export async function batchWithCancellations(options) {
  const { mesh, jobs, begun, within } = await start(options);
  let id = 0;
  const limit = () => (mesh.random.next() < 0.05 ? within(1_600 * mesh.random.next(), 'signal') : within(30_000));
  await mesh.loops(30, 60_000, () => jobs.run(200 + id++ / 1e4, limit()));
  return outOfOrder(begun);
}
