import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import type { CallContext } from '../../../../src/rpc/calls/call-context.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { Pool } from '../../../support/pool-setup.ts';

for (const caller of ['pool', 'client'] as const) {
  describe(`a resumed upload of a ${caller}`, () => {
    for (const [name, open] of Object.entries({
      iterator: () => ROWS.values(),
      'Node.js stream': () => Readable.from(ROWS),
    }))
      it(`fails if resume returns the ${name} that was read`, async () => {
        const { network, channels, uploads } = await withJob({ failures: 1 });
        const job = channels[caller].stream(JOB, open(), { idempotent: true, resume: (rows) => rows });
        await assert.rejects(network.run(countItems(job)), { code: 'UNAVAILABLE', message: /already read/u });
        assert.deepEqual(uploads, ['123']);
      });

    for (const [name, open] of Object.entries({
      array: () => ROWS,
      Set: () => new Set(ROWS),
      function: () => () => ROWS.values(),
      'function of an iterable': () => () => TABLE,
    }))
      it(`is sent again in full from its ${name}`, async () => {
        const { network, channels, uploads } = await withJob({ failures: 1 });
        await network.run(
          countItems(channels[caller].stream(JOB, open(), { idempotent: true, resume: (rows) => rows })),
        );
        assert.deepEqual(uploads, ['123', '123']);
      });

    it('fails if its function returns an iterable with the same iterator', async () => {
      const { network, channels, uploads } = await withJob({ failures: 1 });
      const iterator = ROWS.values();
      const job = channels[caller].stream(JOB, () => ({ [Symbol.iterator]: () => iterator }), {
        resume: (rows) => rows,
      });
      await assert.rejects(network.run(countItems(job)), { code: 'INVALID_ARGUMENT', message: /already used/u });
      assert.deepEqual(uploads, ['123']);
    });

    it('gives up although each run has a new stream and a new id', async () => {
      const { network, channels, uploads } = await withJob({ failures: 20 });
      const job = channels[caller].stream(JOB, ROWS.values(), { resume: () => ROWS.values() });
      await assert.rejects(network.run(countItems(job)), { message: /without progress/u });
      assert.equal(uploads.length, 5);
    });

    it('backs off and gives up if it fails each time after its first item', async () => {
      const { network, channels, uploads } = await withJob({ failures: 20 });
      const startedAt = network.clock.now();
      const job = channels[caller].stream(JOB, ROWS, { idempotent: true, resume: (rows) => rows });
      await assert.rejects(network.run(countItems(job)), {
        code: 'UNAVAILABLE',
        message: /The disk is full.*without progress/u,
      });
      assert.equal(uploads.length, 5);
      assert.ok(network.clock.now() - startedAt > 10_000, 'it did not back off');
    });
  });

  describe(`a subscription of a ${caller}`, () => {
    for (const { what, isNew, quietMs, advances } of [
      { what: 'repeats its snapshot, and fails every minute', isNew: false, quietMs: 60_000, advances: false },
      { what: 'has news, and fails every few seconds', isNew: true, quietMs: 6_000, advances: false },
      { what: 'advances through equal items', isNew: false, quietMs: 1, advances: true },
    ])
      it(`lives on if it ${what}`, async () => {
        const { pool, network, channels, server } = await started();
        let runs = 0;
        async function* handle() {
          yield isNew ? Buffer.from([runs]) : STATE;
          if (++runs === 7) return;
          await pool.sleep(quietMs);
          throw new RpcError('UNAVAILABLE', 'The feed is gone');
        }
        server.registerMethod({ kind: 'serverStreaming', method: WATCH, handle });
        const items = channels[caller].stream(WATCH, STATE, {
          resume: (request, _, count) => (advances ? Buffer.from([count]) : request),
        });
        assert.equal(await network.run(countItems(items), 400_000), 7);
      });

    it('lives on if it meets an error now and then', async () => {
      const { pool, network, channels, server } = await started();
      let runs = 0;
      server.registerMethod({
        kind: 'serverStreaming',
        method: WATCH,
        async *handle() {
          yield STATE;
          if (++runs === 7) return;
          await pool.sleep(31_000);
          yield STATE;
          throw new RpcError('UNAVAILABLE', 'The feed is gone');
        },
      });
      assert.equal(
        await network.run(countItems(channels[caller].stream(WATCH, STATE, { resume: (request) => request })), 200_000),
        13,
      );
    });
  });
}

describe('a subscription that makes no progress', () => {
  it('moves without backoff at each of many graceful restarts', async () => {
    const pool = new Pool();
    const { network } = pool;
    async function* handle(_: Uint8Array, { closing }: CallContext) {
      yield STATE;
      await new Promise((resolve) => closing.addEventListener('abort', resolve));
      closing.throwIfAborted();
    }
    const services = [{ name: 'W', methods: [{ kind: 'serverStreaming' as const, method: WATCH, handle }] }];
    const gateway = await pool.node('g0');
    let worker = await pool.worker('w0', { services });
    const states = gateway.workers.channel().stream(WATCH, STATE, { resume: (request) => request });
    await network.run(states.next());
    for (let restart = 1; restart <= 8; restart++) {
      const next = await pool.worker(`w${restart}`, { services });
      await network.advance(1_000);
      const state = states.next();
      await network.run(worker.close());
      assert.equal((await network.run(state, 300)).done, false);
      worker = next;
    }
  });
});

/** The job reads its upload and sends an item. Its first runs then fail. */
async function withJob({ failures }: { failures: number }) {
  const all = await started();
  const uploads: string[] = [];
  all.server.registerMethod({
    kind: 'bidirectional',
    method: JOB,
    async *handle(rows: AsyncIterable<Uint8Array>) {
      let text = '';
      for await (const row of rows) text += String(row);
      uploads.push(text);
      yield Buffer.from(`job ${uploads.length}`);
      if (uploads.length <= failures) throw new RpcError('UNAVAILABLE', 'The disk is full');
    },
  });
  return { ...all, uploads };
}

async function started() {
  const pool = new Pool();
  const { network } = pool;
  const gateway = await pool.node('g0');
  const { server } = await pool.worker('w0');
  const channels = { pool: gateway.workers.channel(), client: new Client('w0:1', { runtime: network.host('client') }) };
  return { pool, network, server, channels };
}

async function countItems(items: AsyncIterable<unknown>): Promise<number> {
  let count = 0;
  for await (const _ of items) count++;
  return count;
}

const JOB = rawMethod('W.job', 'bidirectional');
const WATCH = rawMethod('W.watch', 'serverStreaming');
const ROWS = ['1', '2', '3'].map((text) => Buffer.from(text));
const TABLE = { [Symbol.iterator]: () => ROWS.values() };
const STATE = Buffer.from('state');
