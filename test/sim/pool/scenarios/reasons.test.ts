import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { REASONS } from '../../../../src/base/errors/reasons.ts';
import { createRelayRefusal } from '../../../../src/base/errors/rpc-error.ts';
import { waitFor } from '../../../../src/base/util/wait.ts';
import { joinCluster } from '../../../../src/cluster.ts';
import { Client, defineService, RpcError, stream } from '../../../../src/index.ts';
import { CRASHED_KEY } from '../../../../src/rpc/wire/payloads.ts';
import { TestNetwork } from '../../../../src/testing.ts';
import { failing, hanging, unreachable, VirtualModels } from '../../../support/virtual-models.ts';
import { readDocument, tableRows } from '../../../unit/docs/markdown.ts';

const input = z.object({ key: z.string().default('a secret'), size: z.enum(['small', 'large']).default('small') });
const METHODS = {
  run: { input, output: z.string(), idempotent: true },
  watch: { input, output: stream(z.string()) },
  follow: { input: input.extend({ key: z.string() }), output: stream(z.string()), ownerOf: 'key' },
};
const jobs = defineService('Jobs', METHODS);
const resume = (request) => request;

/** A caller with a debug log, and two workers. A call takes 10 ms, unless `behaviors` has another plan for its worker. */
async function start(workers = {}, { names = ['w0', 'w1'], services = {} } = {}) {
  const network = new TestNetwork();
  const lines = [];
  const record = (level) => (message, fields) => lines.push({ level, message, at: network.clock.now(), ...fields });
  const logger = Object.fromEntries(['debug', 'info', 'warn', 'error'].map((level) => [level, record(level)]));
  const join = (nodeId, more) =>
    network.run(
      joinCluster({ nodeId, runtime: network.host(nodeId), listen: `${nodeId}:1`, seeds: ['caller:1'], ...more }),
    );
  const caller = await join('caller', { workers: { strategy: 'roundRobin', ...workers }, server: { logger } });
  const sleep = (ms, signal) => waitFor(undefined, { clock: network.clock, ms, signal });
  const pool = { network, caller, logger, lines, sleep, behaviors: {}, nodes: {}, runs: [] };
  pool.addWorker = async (name, service = services[name] ?? jobs) => {
    const run = async (_, { signal }) => {
      pool.runs.push(name);
      await (pool.behaviors[name]?.(signal) ?? sleep(10, signal));
      return name;
    };
    async function* watch(request, context) {
      yield await run(request, context);
      if (pool.runs.length === 1) await sleep(600_000, context.signal);
    }
    const handlers = Object.fromEntries(Object.keys(service.methods).map((key) => [key, key === 'run' ? run : watch]));
    const registration = { ...service.implement(handlers), capacity: 4 };
    pool.nodes[name] = await join(name, { tags: { role: 'worker' }, services: [registration] });
  };
  for (const name of names) await pool.addWorker(name);
  await network.advance(1_000);
  const client = caller.client(jobs);
  pool.call = async (count, request = {}) => {
    for (let index = 0; index < count; index++)
      await network.run(
        client.run(request).catch(() => {}),
        600_000,
      );
  };
  /** Reads the first item of a stream, lets `disturb` act on its worker, and expects a second item. */
  pool.breakStream = async (disturb, { method = 'watch', from = client, ...options } = {}) => {
    const items = from[method]({ key: 'a secret' }, { resume, ...options });
    const { value: worker } = await network.run(items.next());
    const second = items.next();
    await disturb(worker);
    assert.equal((await network.run(second, 600_000)).done, false);
  };
  return Object.assign(pool, { client });
}

const fails = (code) => () => Promise.reject(new RpcError(code, 'It says: a secret'));
const ATTEMPT = 'a call gets a further attempt';
const EJECTED = 'a worker is ejected';
const ENDED = "a worker's ejection has ended";
const linesOf = ({ lines }, wanted) => lines.filter(({ message }) => message === wanted);

/** Each scenario provokes a reason at a pool. It may return options for that pool instead. */
const POOL_SCENARIOS = {
  connection_lost: (pool) => pool.breakStream((worker) => pool.network.kill(worker)),
  worker_shutdown: (pool) => pool.breakStream((worker) => void pool.nodes[worker].close({ graceMs: 0 })),
  machine_vanished: (pool) =>
    pool.breakStream((worker) =>
      pool.network.partition(
        [worker],
        ['caller', 'w0', 'w1'].filter((name) => name !== worker),
      ),
    ),
  item_timeout: (pool) => pool.breakStream(() => {}, { itemTimeoutMs: 500 }),
  key_moved: (pool) =>
    pool.breakStream((worker) => pool.nodes[worker].cluster.setTag('role', 'spare'), { method: 'follow' }),
  async worker_unreachable(pool) {
    pool.network.kill('w0');
    await pool.call(2);
  },
  async worker_failed(pool) {
    pool.behaviors.w0 = () => new Promise(() => pool.network.freeze('w0'));
    await pool.call(2);
  },
  async thread_crashed(pool) {
    // This is the error that a server sends for the calls of a crashed thread.
    pool.behaviors.w0 = () =>
      Promise.reject(new RpcError('UNAVAILABLE', 'Crashed', { metadata: { [CRASHED_KEY]: 'thread' } }));
    await pool.call(2);
  },
  async retryable_error(pool) {
    pool.behaviors.w0 = fails('UNAVAILABLE');
    await pool.call(2);
  },
  async hedging(pool) {
    await pool.call(100);
    pool.behaviors.w0 = (signal) => pool.sleep(25, signal);
    await pool.call(2);
  },
  async slow_at_ejected_worker(pool) {
    await pool.call(40);
    pool.behaviors.w0 = (signal) => pool.sleep(20_000, signal);
    await pool.call(2);
  },
  async worker_full(pool) {
    pool.behaviors.w0 = (signal) => pool.sleep(5_000, signal);
    const other = jobs.client(await pool.network.run(Client.connect('w0:1', { runtime: pool.network.host('other') })));
    for (let count = 0; count < 4; count++) other.run({}).catch(() => {});
    await pool.network.advance(5);
    await pool.call(2);
  },
  async worker_paused(pool) {
    pool.nodes.w0.server.admission.setReadOnly('a test');
    await pool.call(2);
  },
  async method_missing(pool) {
    await pool.addWorker('old', defineService('Jobs', { watch: METHODS.watch }));
    await pool.network.advance(1_000);
    await pool.call(3);
  },
  async request_too_new(pool) {
    await pool.addWorker(
      'old',
      defineService('Jobs', { run: { ...METHODS.run, input: input.extend({ size: z.literal('small') }) } }),
    );
    await pool.network.advance(1_000);
    await pool.call(3, { size: 'large' });
  },
  async calls_fail(pool) {
    pool.behaviors.w0 = fails('INTERNAL');
    await pool.call(12);
  },
  async calls_slow(pool) {
    await pool.call(40);
    pool.behaviors.w0 = (signal) => pool.sleep(300, signal);
    await pool.call(40);
  },
  async high_error_rate(pool) {
    pool.behaviors.w0 = fails('NOT_FOUND');
    await pool.call(60);
  },
};
const POOL_OPTIONS = {
  hedging: { hedging: true },
  high_error_rate: { strategy: 'leastConnections' },
};
const MESSAGES = {
  calls_fail: EJECTED,
  calls_slow: EJECTED,
  high_error_rate: 'a worker gets at most an equal share of calls',
};

/** Each scenario is what the first model server does with a chat. */
const MODEL_SCENARIOS = [
  ['server_error', failing(500)],
  ['server_error', failing(429)],
  ['server_refused', failing(400)],
  ['worker_unreachable', unreachable],
  ['server_stalled', hanging],
  [
    'server_accepts_no_connections',
    () => assert.fail(createRelayRefusal('The model server accepts no connections', { retryAfterMs: 1_000 })),
  ],
];

describe('the reasons', () => {
  it('are those of the table in the manual, with the same sentences', () => {
    const rows = tableRows(readDocument('docs/reference/reasons.md'));
    const documented = rows.filter(([name]) => name.startsWith('`')).map(([name, text]) => [name.slice(1, -1), text]);
    assert.deepEqual(documented, Object.entries(REASONS));
  });

  it('each have a scenario', () => {
    // test/integration/models/reasons.test.ts provokes the last one, which only a request log shows.
    const provoked = [...Object.keys(POOL_SCENARIOS), ...MODEL_SCENARIOS.map(([name]) => name), 'prompt_failed_before'];
    assert.deepEqual(new Set(provoked), new Set(Object.keys(REASONS)));
  });

  for (const [reason, provoke] of Object.entries(POOL_SCENARIOS))
    it(`include ${reason}, which a pool reports without quoting a request or an error`, async () => {
      const pool = await start(POOL_OPTIONS[reason]);
      await provoke(pool);
      const lines = linesOf(pool, MESSAGES[reason] ?? ATTEMPT);
      assert.deepEqual([...new Set(lines.map((line) => line.reason))], [reason]);
      for (const { method } of lines) assert.match(method, /^Jobs\./);
      assert.doesNotMatch(JSON.stringify(pool.lines), /secret/);
      if (reason in MESSAGES) return;
      assert.deepEqual([lines.at(-1).level, lines.at(-1).from === lines.at(-1).to], ['debug', false]);
      assert.equal(pool.caller.server.runtime.meter.furtherAttempts.get('Jobs').get(reason), lines.length);
    });

  for (const [reason, behavior] of MODEL_SCENARIOS)
    it(`include ${reason}, which the LLM gateway reports`, async () => {
      const models = await VirtualModels.start(['a', 'b'], { stallMs: 5_000 });
      models.onNextRequest(behavior);
      models.onNextRequest(models.streaming(10));
      await models.streamChat();
      assert.deepEqual([...models.furtherAttempts], [[reason, 1]]);
    });
});

describe('a further attempt', () => {
  it('has its reason in error.attempts, and the first attempt has none', async () => {
    const pool = await start();
    pool.behaviors = { w0: () => pool.network.kill('w0') ?? pool.sleep(10), w1: fails('UNAVAILABLE') };
    const error = await pool.network.run(pool.client.run({}).catch((thrown) => thrown));
    const [first, ...further] = error.attempts;
    assert.equal('reason' in first, false);
    assert.deepEqual(
      further.map(({ reason }) => reason),
      error.attempts.slice(0, -1).map(({ worker }) => (worker === 'w0' ? 'connection_lost' : 'retryable_error')),
    );
  });

  it('names the trace of its call', async () => {
    const pool = await start();
    pool.behaviors = { w0: fails('UNAVAILABLE'), w1: fails('UNAVAILABLE') };
    const metadata = { traceparent: `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01` };
    await assert.rejects(pool.network.run(pool.client.run({}, { metadata })));
    assert.deepEqual(
      linesOf(pool, ATTEMPT).map(({ trace_id, code }) => [trace_id, code]),
      Array(2).fill(['a'.repeat(32), 'UNAVAILABLE']),
    );
  });

  it('is reported by a standalone client too, for a call and for a stream', async () => {
    const pool = await start({}, { names: ['w0'] });
    const { network, logger } = pool;
    const client = jobs.client(await network.run(Client.connect('w0:1', { runtime: network.host('other'), logger })));
    await pool.breakStream(() => {}, { from: client, itemTimeoutMs: 500 });
    pool.behaviors.w0 = () => pool.sleep(100);
    const response = client.run({});
    await network.advance(50);
    network.kill('w0');
    await pool.addWorker('w0');
    await network.run(response);
    assert.deepEqual(
      linesOf(pool, ATTEMPT).map(({ method, reason, from, to }) => [method, reason, from, to]),
      [
        ['Jobs.watch', 'item_timeout', 'w0:1', 'w0:1'],
        ['Jobs.run', 'connection_lost', 'w0:1', 'w0:1'],
      ],
    );
  });
});

describe('the log of ejections', () => {
  const withoutTime = ({ at: _, ...line }) => line;

  it('names the worker, the method, the reason and the figures, and then the end', async () => {
    const pool = await start();
    await POOL_SCENARIOS.calls_fail(pool);
    pool.behaviors = {};
    await pool.network.advance(2_000);
    await pool.call(4);
    const common = { level: 'info', worker: 'w0', method: 'Jobs.run', reason: 'calls_fail' };
    const [ejected, ended] = [...linesOf(pool, EJECTED), ...linesOf(pool, ENDED)];
    const figures = { code: 'INTERNAL', failureShare: 0.67, ejectionMs: 250 };
    assert.deepEqual(withoutTime(ejected), { ...common, message: EJECTED, ...figures });
    const durationMs = Math.round(ended.at - ejected.at);
    assert.deepEqual(withoutTime(ended), { ...common, message: ENDED, endedBy: 'success', durationMs });
  });

  it('gives the durations that made a worker slow', async () => {
    const pool = await start();
    await POOL_SCENARIOS.calls_slow(pool);
    const [{ callMs, usualMs, overdueMs }] = linesOf(pool, EJECTED);
    assert.ok(usualMs >= 10 && usualMs < overdueMs && overdueMs <= callMs, `${[usualMs, overdueMs, callMs]}`);
  });

  it('has at most one line of each kind a minute for a worker that keeps failing and recovering', async () => {
    const pool = await start();
    while (pool.network.clock.now() < 200_000) {
      await POOL_SCENARIOS.calls_fail(pool);
      pool.behaviors = {};
      await pool.network.advance(11_000);
      await pool.call(4);
    }
    const [starts, ends] = [EJECTED, ENDED].map((message) => linesOf(pool, message).map(({ at }) => at));
    assert.deepEqual([starts.length, ends.length], [3, 3]);
    for (const times of [starts, ends]) assert.ok(times.slice(1).every((at, index) => at - times[index] >= 60_000));
  });

  it('shows a long ejection once the minute after a short one is over', async () => {
    const pool = await start();
    await POOL_SCENARIOS.calls_fail(pool);
    pool.behaviors = {};
    await pool.network.advance(2_000);
    await pool.call(4);
    await POOL_SCENARIOS.calls_fail(pool);
    assert.equal(linesOf(pool, EJECTED).length, 1);
    await pool.network.advance(61_000);
    await pool.call(4);
    assert.equal(linesOf(pool, EJECTED).length, 2);
  });

  it('has no end while the worker is still ejected for another method', async () => {
    const pool = await start();
    const callBoth = async (onlyWatchFails) => {
      for (let count = 0; count < 60; count++) {
        pool.behaviors.w0 = onlyWatchFails ? undefined : fails('INTERNAL');
        await pool.call(1);
        pool.behaviors.w0 = fails('INTERNAL');
        await pool.network.run(
          pool.client
            .watch({})
            .next()
            .catch(() => {}),
        );
        await pool.network.advance(300);
      }
    };
    await callBoth(false);
    await callBoth(true);
    assert.ok(linesOf(pool, EJECTED).length > 0);
    assert.deepEqual(linesOf(pool, ENDED), []);
  });

  it('shows a pause and its end', async () => {
    const pool = await start();
    await POOL_SCENARIOS.worker_paused(pool);
    pool.nodes.w0.server.admission.setReadOnly(undefined);
    await pool.network.advance(5_000);
    await pool.call(2);
    const [[{ reason, pauseMs }], [{ endedBy, durationMs }]] = [linesOf(pool, EJECTED), linesOf(pool, ENDED)];
    assert.deepEqual([reason, endedBy, durationMs], ['worker_paused', 'time', pauseMs]);
  });

  it('ends an ejection when its worker leaves', async () => {
    const pool = await start();
    await POOL_SCENARIOS.calls_fail(pool);
    await pool.network.run(pool.nodes.w0.close());
    assert.deepEqual(
      linesOf(pool, ENDED).map(({ worker, endedBy }) => [worker, endedBy]),
      [['w0', 'membership']],
    );
  });

  it('shows an ejection after worker.report()', async () => {
    const pool = await start();
    const worker = pool.caller.workers.registry.workers().find(({ nodeId }) => nodeId === 'w0');
    for (let count = 0; count < 5; count++) worker.report(new RpcError('INTERNAL', 'No'));
    assert.deepEqual(
      linesOf(pool, EJECTED).map(({ reason, code }) => [reason, code]),
      [['calls_fail', 'INTERNAL']],
    );
  });

  it('is empty if all workers fail, because no worker is avoided then', async () => {
    const pool = await start();
    pool.behaviors = { w0: fails('INTERNAL'), w1: fails('INTERNAL') };
    await pool.call(40);
    assert.deepEqual(linesOf(pool, EJECTED), []);
  });
});
