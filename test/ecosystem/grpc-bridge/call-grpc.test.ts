import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { describe, it } from 'node:test';
import * as grpc from '@grpc/grpc-js';
import { ERROR_CODES } from 'rpcnet';
import { AccountsClient } from '../../../examples/grpc-bridge/generated/accounts/index.ts';
import { eventually } from '../../support/cluster-nodes.ts';
import { LongStream, readAll, startGrpcService, TRACE } from './bridged.ts';

async function start(t, handlers) {
  const started = await startGrpcService(t, handlers);
  return { ...started, accounts: started.caller.client(AccountsClient) };
}

describe('an RpcNet caller of a gRPC service', () => {
  it('keeps 64-bit integers whole', async (t) => {
    const seen: string[] = [];
    const { accounts } = await start(t, {
      deposit({ request }, respond) {
        seen.push(request.cents);
        respond(null, { cents: request.cents });
      },
    });
    const values = [0n, -1n, 2n ** 53n + 1n, 2n ** 63n - 1n, -(2n ** 63n)];
    for (const cents of values) assert.deepEqual(await accounts.deposit('ada', cents), { cents });
    assert.deepEqual(seen, values.map(String));
  });

  it('gets each code without its message or trailers, after one run of a call that is not idempotent', async (t) => {
    let runs = 0;
    const { accounts, logged } = await start(t, {
      deposit({ request }, respond) {
        runs++;
        const metadata = new grpc.Metadata();
        metadata.set('host', 'secret');
        respond({ code: Number(request.cents), details: 'secret', metadata });
      },
    });
    const changed = { UNAUTHENTICATED: 'INTERNAL', CANCELLED: 'UNAVAILABLE', NEWER: 'UNKNOWN' };
    for (const [name, number] of Object.entries({ ...ERROR_CODES, NEWER: 99 })) {
      runs = 0;
      const error = await accounts.deposit('ada', BigInt(number)).catch((error) => error);
      assert.equal(error.code, changed[name] ?? name);
      assert.deepEqual([runs, error.notTaken, error.retryable], [1, false, false], name);
      assert.doesNotMatch(error.message + JSON.stringify(error), /secret/);
      assert.match(logged.pop(), /secret/);
    }
  });

  it('retries an idempotent call after UNAVAILABLE', async (t) => {
    let runs = 0;
    const { accounts } = await start(t, {
      find: (_call, respond) => respond(++runs === 1 ? { code: grpc.status.UNAVAILABLE } : null, { cents: 7 }),
    });
    assert.deepEqual(await accounts.find('ada'), { cents: 7n });
  });

  it('gets UNAVAILABLE when the service stops during a call, and while it is down', async (t) => {
    const { accounts, server } = await start(t, { deposit: () => server.forceShutdown() });
    await assert.rejects(accounts.deposit('ada', 1n), { code: 'UNAVAILABLE', notTaken: false });
    await assert.rejects(accounts.deposit('ada', 1n), { code: 'UNAVAILABLE' });
  });

  it('sends the trace, and no other metadata or identity', async (t) => {
    let seen: object;
    const { accounts } = await start(t, {
      find(call, respond) {
        seen = call.metadata.getMap();
        respond(null, {});
      },
    });
    const metadata = { ...TRACE, authorization: 'secret', baggage: 'user=secret' };
    await accounts.find('ada', { metadata, tenant: 'secret', user: { id: 'secret' } });
    assert.deepEqual(seen, { ...TRACE, 'user-agent': seen['user-agent'] });
    await accounts.find('ada', { metadata: { traceparent: 'é' } });
    assert.deepEqual(Object.keys(seen), ['user-agent']);
  });

  for (const method of ['find', 'entries']) {
    const callOf = async (accounts, options) => {
      const result = accounts[method]('ada', options);
      return method === 'find' ? await result : await result.next();
    };

    it(`passes the deadline and the cancellation of ${method} on`, async (t) => {
      const calls = [];
      const { accounts, logged } = await start(t, { [method]: (call) => calls.push(call) });
      const controller = new AbortController();
      const deadline = Date.now() + 3_600_000;
      const failure = assert.rejects(callOf(accounts, { timeoutMs: 3_600_000, signal: controller.signal }), {
        code: 'CANCELLED',
      });
      await eventually('the call arrives', () => calls.length === 1);
      assert.ok(Math.abs(calls[0].getDeadline() - deadline) < 60_000);
      controller.abort();
      await failure;
      await eventually('the service sees the cancellation', () => calls[0].cancelled);
      assert.deepEqual(logged, []);
    });

    it(`gets DEADLINE_EXCEEDED from a silent ${method}`, async (t) => {
      const { accounts } = await start(t, { [method]() {} });
      await assert.rejects(callOf(accounts, { timeoutMs: 300 }), { code: 'DEADLINE_EXCEEDED' });
    });
  }

  it('gets the error that ends a stream, and no gap in the items before it', async (t) => {
    const { accounts } = await start(t, {
      entries(call) {
        for (let cents = 0; cents < 100; cents++) call.write({ cents });
        call.emit('error', { code: grpc.status.OUT_OF_RANGE, details: 'secret' });
      },
    });
    const { items, error } = await readAll(accounts.entries('ada'));
    assert.equal(error.code, 'OUT_OF_RANGE');
    assert.ok(items.every(({ cents }, index) => cents === BigInt(index)));
    assert.doesNotMatch(error.message, /secret/);
  });

  it('slows the writer down while it does not read, and then gets every item', async (t) => {
    const source = new LongStream();
    const { accounts } = await start(t, { entries: (call) => Readable.from(source).pipe(call) });
    let count = 0;
    for await (const { cents } of accounts.entries('ada')) {
      assert.equal(cents, BigInt(count++));
      if (count > 1) continue;
      await source.stall();
      assert.ok(source.written < LongStream.LENGTH / 2, `${source.written} items were written`);
    }
    assert.equal(count, LongStream.LENGTH);
  });

  it('cancels a stalled stream by leaving its loop', async (t) => {
    const source = new LongStream();
    let call: grpc.ServerWritableStream<unknown, unknown>;
    const { accounts } = await start(t, {
      entries(started) {
        call = started;
        Readable.from(source).pipe(call);
      },
    });
    for await (const _ of accounts.entries('ada')) {
      await source.stall();
      break;
    }
    await eventually('the service sees the cancellation', () => call.cancelled);
  });
});
