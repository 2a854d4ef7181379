import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../src/errors/rpc-error.ts';
import { NOT_RESPONDING_TAG } from '../../../src/pool/routing/worker.ts';
import type { ServiceRegistration } from '../../../src/rpc/service.ts';
import { rawMethod } from '../../../src/wire/method.ts';
import { Pool } from '../../support/pool-setup.ts';

const unary = rawMethod('Jobs.run', 'unary');
const stream = rawMethod('Jobs.watch', 'serverStreaming');

/** The worker `good` fails a call with the request `flaky` once. What the worker `bad` does is up to the test. */
async function twoWorkers() {
  const pool = new Pool();
  const state = { fault: undefined as (() => Promise<unknown>) | undefined, hasFailed: false };
  async function work(nodeId: string, request: Uint8Array) {
    pool.runs.push(nodeId);
    await pool.sleep(10);
    if (nodeId === 'bad') await state.fault?.();
    else if (String(request) === 'flaky' && !state.hasFailed) {
      state.hasFailed = true;
      throw new RpcError('UNAVAILABLE', 'The database was busy');
    }
    return Buffer.from(nodeId);
  }
  const service = (nodeId: string): ServiceRegistration => ({
    name: 'Jobs',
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
  const caller = await pool.node('g0');
  await pool.worker('good', { services: [service('good')] });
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
  return { pool, state, caller, bad, calls };
}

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
});
