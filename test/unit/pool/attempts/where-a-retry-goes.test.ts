import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import type { Connection, Transport } from '../../../../src/base/interfaces/transport.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import type { WorkersOptions } from '../../../../src/node/join-cluster.ts';
import { NOT_RESPONDING_TAG } from '../../../../src/pool/routing/worker.ts';
import type { ServiceRegistration } from '../../../../src/rpc/services/service.ts';
import { Pool } from '../../../support/pool-setup.ts';

const unary = rawMethod('Jobs.run', 'unary');
const stream = rawMethod('Jobs.watch', 'serverStreaming');

/** The worker `good` fails a call with the request `flaky` once. What the worker `bad` does is up to the test. */
async function twoWorkers({
  capacity,
  workers = {},
  server = {},
}: {
  capacity?: number;
  workers?: WorkersOptions;
  server?: object;
} = {}) {
  const pool = new Pool();
  const state = { fault: undefined as (() => Promise<unknown>) | undefined, hasFailed: false };
  async function work(nodeId: string, request: Uint8Array) {
    pool.runs.push(nodeId);
    await pool.sleep(String(request) === 'long' ? 300 : 10);
    if (nodeId === 'bad') await state.fault?.();
    else if (String(request) === 'flaky' && !state.hasFailed) {
      state.hasFailed = true;
      throw new RpcError('UNAVAILABLE', 'The database was busy');
    }
    return Buffer.from(nodeId);
  }
  const service = (nodeId: string): ServiceRegistration => ({
    name: 'Jobs',
    ...(capacity && { capacity }),
    methods: [
      { kind: 'unary', method: unary, handle: (request: Uint8Array) => work(nodeId, request) },
      {
        kind: 'serverStreaming',
        method: stream,
        async *handle(request: Uint8Array) {
          yield await work(nodeId, request);
        },
      },
    ],
  });
  const runtime = pool.network.host('g0');
  const connections: { address: string; connection: Connection }[] = [];
  const connect: Transport['connect'] = async (address, ...others) => {
    const connection = await runtime.transport.connect(address, ...others);
    connections.push({ address, connection });
    return connection;
  };
  const transport = { name: runtime.transport.name, listen: runtime.transport.listen.bind(runtime.transport), connect };
  const caller = await pool.node('g0', { workers, runtime: { ...runtime, transport } });
  const good = await pool.worker('good', { services: [service('good')], server });
  const bad = await pool.worker('bad', { services: [service('bad')] });
  await pool.network.advance(1_000);
  const channel = caller.workers.channel();
  const options = { idempotent: true, timeoutMs: 1_000 };
  const calls: Record<'call' | 'stream', (request: string) => Promise<unknown>> = {
    call: (request: string) => channel.unary(unary, Buffer.from(request), options),
    async stream(request: string) {
      for await (const _ of channel.stream(stream, Buffer.from(request), options));
    },
  };
  return { pool, state, caller, good, bad, calls, connections };
}

/** Chooses `bad` whenever the pick offers it. */
const FIRST: WorkersOptions = { strategy: { name: 'first', pick: ([first]) => first! } };

describe('a retry', () => {
  const FAULTS = {
    hangs: () => new Promise(() => undefined),
    throws: () => Promise.reject(new RpcError('UNAVAILABLE', 'The GPU is gone')),
  };

  for (const kind of ['call', 'stream'] as const)
    for (const [name, fault] of Object.entries(FAULTS))
      it(`of a ${kind} goes back to the worker that failed it, and not to an avoided one that ${name}`, async () => {
        const { pool, state, caller, calls } = await twoWorkers();
        const call = (request: string) => calls[kind](request).catch(() => undefined);
        await pool.play(2, 500, () => call('plain'));
        state.fault = fault;
        await pool.play(2, 12_000, () => call('plain').then(() => pool.sleep(200)));
        assert.deepEqual(caller.workers.stats().ejectedWorkers, ['bad']);
        pool.runs.length = 0;
        await pool.network.run(calls[kind]('flaky'));
        assert.deepEqual(pool.runs, ['good', 'good']);
      });

  it('goes back to a healthy worker before it tries a suspect one', async () => {
    const { pool, bad, calls } = await twoWorkers();
    bad.cluster.setTag(NOT_RESPONDING_TAG, 'true');
    await pool.network.advance(1_000);
    await pool.network.run(calls.call('flaky'));
    assert.deepEqual(pool.runs, ['good', 'good']);
  });

  it('goes to another worker if that one is trusted', async () => {
    const { pool, state, calls } = await twoWorkers();
    while (!state.hasFailed) await pool.network.run(calls.call('flaky'));
    assert.deepEqual(pool.runs.slice(-2), ['good', 'bad']);
  });

  it('goes back to the worker that failed it, and not to one that has asked for a pause', async () => {
    const { pool, bad, calls } = await twoWorkers({ workers: FIRST });
    bad.server.admission.setReadOnly('a test');
    await pool.network.run(calls.call('flaky'));
    assert.deepEqual(pool.runs, ['good', 'good']);
  });

  for (const isKnown of [false, true])
    it(`waits for a briefly read-only worker beside a sick one, if the caller ${isKnown ? 'knows' : 'has yet to learn'} of the pause`, async () => {
      // The pause lasts 375 to 1,125 ms. After a backoff, the longest default pause would end too late to be waited for.
      const server = { tuning: { overloadRetryAfterMs: 150 } };
      const { pool, state, caller, good } = await twoWorkers({ workers: FIRST, server });
      const call = (options = {}) =>
        caller.workers.channel().unary(unary, Buffer.from('plain'), { idempotent: true, ...options });
      state.fault = FAULTS.throws;
      good.server.admission.setReadOnly('a test');
      if (isKnown) await assert.rejects(pool.network.run(call({ nodeId: 'good', timeoutMs: 100 })));
      // This is earlier than the end of the shortest pause that a read-only server asks for.
      pool.network.clock.schedule(300, () => good.server.admission.setReadOnly(undefined));
      assert.equal(String(await pool.network.run(call())), 'good');
      assert.deepEqual(pool.runs, ['bad', 'good']);
    });

  it('waits for one pause of a read-only worker, and for more only with its last attempt', async () => {
    const { pool, state, caller, good } = await twoWorkers({ workers: FIRST });
    state.fault = FAULTS.throws;
    good.server.admission.setReadOnly('a test');
    const call = caller.workers.channel().unary(unary, Buffer.from('plain'), { idempotent: true });
    await pool.network.advance(2_500);
    assert.deepEqual(pool.runs, ['bad', 'bad']);
    good.server.admission.setReadOnly(undefined);
    assert.equal(String(await pool.network.run(call)), 'good');
  });

  it('with a short deadline keeps all of its attempts beside a read-only worker', async () => {
    const { pool, state, good, calls } = await twoWorkers({ workers: FIRST });
    good.server.admission.setReadOnly('a test');
    state.fault = async () => pool.runs.length < 3 && FAULTS.throws();
    assert.equal(String(await pool.network.run(calls.call('plain'))), 'bad');
  });

  it('without a deadline waits only a few seconds for a worker that stays read-only', async () => {
    const { pool, caller, bad } = await twoWorkers({ workers: { ...FIRST, maxAttempts: 2 } });
    bad.server.admission.setReadOnly('a test');
    await pool.network.run(
      caller.workers.channel().unary(unary, Buffer.from('flaky'), { idempotent: true, timeoutMs: 0 }),
      5_500,
    );
    assert.deepEqual(pool.runs, ['good', 'good']);
  });

  it('leaves a worker whose connection broke under it, although that can be reached again', async () => {
    const { pool, state, calls, connections } = await twoWorkers({ workers: FIRST });
    state.fault = () => {
      for (const { address, connection } of connections) if (address === 'bad:1') connection.close(0, 'reset');
      return pool.sleep(50);
    };
    await pool.network.run(calls.call('plain'));
    assert.deepEqual(pool.runs, ['bad', 'good']);
  });
});

describe('a call that a worker has refused', () => {
  it('is hedged at that worker once it has a free slot', async () => {
    const last: WorkersOptions['strategy'] = { name: 'last', pick: (candidates) => candidates.at(-1)! };
    const { pool, state, calls } = await twoWorkers({ capacity: 1, workers: { hedging: true, strategy: last } });
    const other = await pool.node('g1', { workers: { strategy: last } });
    await pool.play(1, 1_000, () => calls.call('plain'));
    state.fault = () => new Promise(() => undefined);
    pool.runs.length = 0;
    void other.workers.callWorker('Jobs.run', Buffer.from('long'));
    await pool.network.advance(50);
    await pool.network.run(calls.call('plain'));
    assert.deepEqual(pool.runs, ['good', 'bad', 'good']);
  });

  it('goes to a worker that has appeared meanwhile, and spends no attempt', async () => {
    const { pool, good, bad, calls } = await twoWorkers({ workers: { maxAttempts: 1 } });
    good.cluster.removeTag('role');
    await pool.network.advance(1_000);
    await pool.network.run(calls.call('plain'));
    bad.server.admission.setReadOnly('a test');
    pool.network.freeze('bad');
    const call = calls.call('plain');
    good.cluster.setTag('role', 'worker');
    await pool.network.advance(600);
    pool.network.thaw('bad');
    assert.equal(String(await pool.network.run(call)), 'good');
  });
});
