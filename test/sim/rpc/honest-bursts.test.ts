import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { waitFor } from '../../../src/base/util/wait.ts';
import { type AnyMethod, rawMethod } from '../../../src/codecs/layout/method.ts';
import { Client, Server } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';

const CALL = rawMethod('T.call');
const UPLOAD = rawMethod('T.upload', 'clientStreaming');
const EMPTY = new Uint8Array(0);
const MEGABYTE = new Uint8Array(1_000_000);

describe('a client without a certificate', () => {
  it('gets a response to each of many large requests', async () => {
    const { client, serve, outcomes } = await start('none');
    serve(CALL, (request: Uint8Array) => request);
    const echo = async (index: number): Promise<void> => {
      const request = Buffer.alloc(20_000, index);
      assert.ok(request.equals(await client.unary(CALL, request)));
    };
    assert.deepEqual(await outcomes(times(700, echo)), { ok: 700 });
  });

  it('that keeps reading gets all responses of slow handlers in time', async () => {
    const { client, serve, outcomes, network } = await start('none');
    serve(CALL, () =>
      waitFor(undefined, { clock: network.clock, ms: 2_000 }).then(() => MEGABYTE.subarray(0, 200_000)),
    );
    const calls: Promise<unknown>[] = [];
    for (let i = 0; i < 600; i++) {
      calls.push(client.unary(CALL, EMPTY, { timeoutMs: 8_000 }));
      calls[i]?.catch(() => undefined);
      await network.advance(33);
    }
    assert.deepEqual(await outcomes(calls), { ok: 600 });
  });
});

describe('a client with a certificate', () => {
  it('sends a call of two frames ahead of a hundred large ones', async () => {
    const { client, serve, outcomes } = await start('require');
    const lengths: number[] = [];
    serve(CALL, ({ length }: Uint8Array) => lengths.push(length) && EMPTY);
    await outcomes(times(101, (index) => client.unary(CALL, MEGABYTE.subarray(0, index < 100 ? 300_000 : 20_000))));
    assert.ok(
      lengths.length === 101 && lengths.indexOf(20_000) < 20,
      `it was call ${lengths.indexOf(20_000)} of ${lengths.length}`,
    );
  });

  it('makes many uploads at once', async () => {
    const { client, serve, outcomes } = await start('require');
    serve(UPLOAD, async (items: AsyncIterable<unknown>) => {
      for await (const _ of items);
      return EMPTY;
    });
    assert.deepEqual(await outcomes(times(24, () => client.unary(UPLOAD, [MEGABYTE]))), { ok: 24 });
  });
});

describe('a call with an array of requests that a closing server has not accepted', () => {
  for (const method of [UPLOAD, rawMethod('T.chat', 'bidirectional')]) {
    it(`goes to the next server (${method.kind})`, async () => {
      const { client, server, network, listen, outcomes } = await start('none');
      const call =
        method === UPLOAD ? client.unary(method, [EMPTY, EMPTY]) : client.stream(method, [EMPTY, EMPTY]).next();
      call.catch(() => undefined);
      await network.run(server.close());
      const items: unknown[] = [];
      const handle = async (requests: AsyncIterable<unknown>): Promise<unknown> => {
        for await (const request of requests) items.push(request);
        return method === UPLOAD ? EMPTY : [];
      };
      await listen((next) => next.registerMethod({ kind: method.kind, method, handle } as never));
      assert.deepEqual([await outcomes([call]), items.length], [{ ok: 1 }, 2]);
    });
  }
});

function times<T>(count: number, make: (index: number) => T): T[] {
  return Array.from({ length: count }, (_, index) => make(index));
}

/** The server has a budget of 64 MiB. */
async function start(clientAuth: 'none' | 'require') {
  const network = new TestNetwork({ latencyMs: 5 });
  const identity = { cert: 'cert', key: 'key', ca: 'ca' };
  const listen = async (prepare?: (server: Server) => void): Promise<Server> => {
    const server = new Server({
      ...identity,
      clientAuth,
      runtime: network.host('server'),
      tuning: { maxBufferedBytes: 2 ** 26 },
    });
    prepare?.(server);
    await network.run(server.listen('server:1'));
    return server;
  };
  const server = await listen();
  const client = await network.run(Client.connect('server:1', { ...identity, runtime: network.host('client') }));
  const serve = (method: AnyMethod, handle: (input: never) => unknown): void =>
    void server.registerMethod({ kind: method.kind, method, handle } as never);
  /** How many calls succeed, and how many fail with each code. */
  const outcomes = async (calls: Promise<unknown>[]): Promise<Record<string, number>> => {
    const counts: Record<string, number> = {};
    for (const result of await network.run(Promise.allSettled(calls))) {
      const outcome = result.status === 'fulfilled' ? 'ok' : result.reason.code;
      counts[outcome] = (counts[outcome] ?? 0) + 1;
    }
    return counts;
  };
  return { network, server, client, listen, serve, outcomes };
}
