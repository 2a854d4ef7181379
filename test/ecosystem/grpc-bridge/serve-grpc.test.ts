import assert from 'node:assert/strict';
import { once } from 'node:events';
import { describe, it } from 'node:test';
import * as grpc from '@grpc/grpc-js';
import { ERROR_CODES, RpcError } from 'rpcnet';
import { accountsService } from '../../../examples/grpc-bridge/generated/accounts/index.ts';
import { eventually } from '../../support/cluster-nodes.ts';
import { ACCOUNTS, ask, ca, LongStream, node, readAll, startCluster, startGrpcCaller, TRACE } from './bridged.ts';

async function start(t, handler, options = ACCOUNTS) {
  const { caller, workers } = await startCluster(t, [accountsService(handler)]);
  return { ...(await startGrpcCaller(t, caller.workers.channel(), options)), worker: workers[0] };
}

describe('a gRPC caller of an RpcNet service', () => {
  it('keeps 64-bit integers whole', async (t) => {
    const seen: bigint[] = [];
    const { client } = await start(t, {
      deposit(_accountId, cents) {
        seen.push(cents);
        return { cents };
      },
    });
    const values = [0n, -1n, 2n ** 53n + 1n, 2n ** 63n - 1n, -(2n ** 63n)];
    for (const cents of values.map(String)) assert.deepEqual(await ask(client, 'deposit', { cents }), { cents });
    assert.deepEqual(seen, values);
  });

  it('gets each code without its message or metadata, and does not repeat a call that is not idempotent', async (t) => {
    let runs = 0;
    const { client, logged } = await start(t, {
      deposit(code) {
        runs++;
        throw new RpcError(code, 'secret', { metadata: { host: 'secret' } });
      },
    });
    const changed = {
      UNAUTHENTICATED: 'INTERNAL',
      CANCELLED: 'UNKNOWN',
      UNAVAILABLE: 'UNKNOWN',
      RESOURCE_EXHAUSTED: 'UNKNOWN',
    };
    for (const name of Object.keys(ERROR_CODES)) {
      runs = 0;
      const error = await ask(client, 'deposit', { accountId: name }).catch((error) => error);
      assert.deepEqual([grpc.status[error.code], runs], [changed[name] ?? name, 1], name);
      assert.equal(error.details, '/bank.Accounts/Deposit failed');
      assert.doesNotMatch(JSON.stringify(error.metadata), /secret/);
      assert.match(logged.pop(), /secret/);
    }
  });

  it('may retry an idempotent call', async (t) => {
    let runs = 0;
    const { client } = await start(t, {
      find() {
        if (++runs === 1) throw new RpcError('RESOURCE_EXHAUSTED', 'Busy');
        return { cents: 7n };
      },
    });
    assert.deepEqual(await ask(client, 'find', {}), { cents: '7' });
  });

  it('gets UNKNOWN if the worker stops during a call, and UNAVAILABLE if no worker has taken it', async (t) => {
    let runs = 0;
    const service = accountsService({
      async deposit(_accountId, _cents, { signal }) {
        runs++;
        await once(signal, 'abort');
      },
    });
    const { caller, workers } = await startCluster(t, [service]);
    const channel = caller.workers.channel();
    const impatient = {
      unary: (method, request, options) =>
        channel.unary(method, request, { ...options, waitForWorkerMs: runs > 0 ? 0 : 20_000 }),
    };
    const { client } = await startGrpcCaller(t, impatient);
    const failure = assert.rejects(ask(client, 'deposit', {}), { code: grpc.status.UNKNOWN });
    await eventually('the call arrives', () => runs === 1);
    await workers[0].close({ graceMs: 0 });
    await failure;
    await assert.rejects(ask(client, 'deposit', {}), { code: grpc.status.UNAVAILABLE });
    assert.equal(runs, 1);
  });

  it('sends the trace, and no other metadata or identity', async (t) => {
    let seen: object;
    const { client } = await start(t, {
      find(_accountId, { metadata, tenant, user }) {
        seen = { ...metadata, tenant, user };
        return { cents: 0n };
      },
    });
    const metadata = new grpc.Metadata();
    const headers = { ...TRACE, authorization: 'secret', baggage: 'user=secret', 'rpcnet-priority': '9' };
    for (const [key, value] of Object.entries(headers)) metadata.set(key, value);
    await ask(client, 'find', {}, metadata);
    assert.deepEqual(seen, { ...TRACE, tenant: undefined, user: undefined });
  });

  for (const method of ['find', 'entries']) {
    const startSilent = async (t) => {
      const contexts = [];
      const wait = (_accountId, context) => {
        contexts.push(context);
        return once(context.signal, 'abort');
      };
      const { client, logged } = await start(t, {
        find: wait,
        async *entries(...args) {
          yield await wait(...args);
        },
      });
      const begin = (options) => {
        const call =
          method === 'find' ? client.find({}, options, () => {}) : client.entries({}, options).on('error', () => {});
        return { call, status: new Promise((resolve) => call.on('status', ({ code }) => resolve(grpc.status[code]))) };
      };
      return { contexts, logged, begin };
    };

    it(`passes the deadline and the cancellation of ${method} on`, async (t) => {
      const { contexts, logged, begin } = await startSilent(t);
      const { call } = begin({ deadline: Date.now() + 3_600_000 });
      await eventually('the call arrives', () => contexts.length === 1);
      assert.ok(Math.abs(contexts[0].remainingMs() - 3_600_000) < 60_000);
      call.cancel();
      await eventually('the handler sees the cancellation', () => contexts[0].signal.aborted);
      assert.deepEqual(logged, []);
    });

    it(`gets DEADLINE_EXCEEDED from a silent ${method}`, async (t) => {
      const { begin } = await startSilent(t);
      assert.equal(await begin({ deadline: Date.now() + 300 }).status, 'DEADLINE_EXCEEDED');
    });
  }

  it("has the method's timeout if it sets no deadline", async (t) => {
    const { client } = await start(t, {
      find: (_accountId, context) => ({ cents: BigInt(context.remainingMs() <= 30_000) }),
    });
    assert.deepEqual(await ask(client, 'find', {}), { cents: '1' });
  });

  it('gets the error that ends a stream, and no gap in the items before it', async (t) => {
    const { client } = await start(t, {
      async *entries() {
        for (let cents = 0n; cents < 100n; cents++) yield { cents, note: '' };
        throw new RpcError('OUT_OF_RANGE', 'secret');
      },
    });
    const { items, error } = await readAll(client.entries({}));
    assert.equal(error.code, grpc.status.OUT_OF_RANGE);
    assert.ok(items.every(({ cents }, index) => cents === String(index)));
    assert.doesNotMatch(error.message, /secret/);
  });

  it('slows the writer down while it does not read, and then gets every item', async (t) => {
    const source = new LongStream();
    const { client } = await start(t, {
      async *entries() {
        yield* source;
      },
    });
    const stream = client.entries({});
    // A grpc-js client buffers without a limit until it first reads.
    await once(stream, 'readable');
    await source.stall();
    assert.ok(source.written < LongStream.LENGTH / 2, `${source.written} items were written`);
    let count = 0;
    for await (const { cents } of stream) assert.equal(cents, String(count++));
    assert.equal(count, LongStream.LENGTH);
  });

  for (const ending of ['the caller cancels it', 'the bridge closes']) {
    it(`ends the handler of a stalled stream when ${ending}`, async (t) => {
      const source = new LongStream();
      let hasEnded = false;
      const { client, listener } = await start(t, {
        async *entries() {
          try {
            yield* source;
          } finally {
            hasEnded = true;
          }
        },
      });
      const stream = client.entries({}).on('error', () => {});
      await once(stream, 'readable');
      await source.stall();
      if (ending === 'the bridge closes') await listener.close(50);
      else stream.cancel();
      await eventually('the handler ends', () => hasEnded);
      assert.ok(source.written < LongStream.LENGTH);
    });
  }

  it('reaches the bridge on loopback by default, and a host needs credentials', async (t) => {
    const bind = t.mock.method(grpc.Server.prototype, 'bindAsync');
    await startGrpcCaller(t, {});
    assert.equal(bind.mock.calls[0].arguments[0], '127.0.0.1:0');
    await assert.rejects(startGrpcCaller(t, {}, { ...ACCOUNTS, expose: { host: '127.0.0.1' } }), /ServerCredentials/);
  });

  it('needs a certificate if the credentials ask for one', async (t) => {
    const [authority, key, cert] = [ca.cert, node.key, node.cert].map((pem) => Buffer.from(pem));
    const credentials = grpc.ServerCredentials.createSsl(authority, [{ private_key: key, cert_chain: cert }], true);
    const options = { ...ACCOUNTS, expose: { host: '127.0.0.1', credentials } };
    const { client, connect } = await start(t, { find: () => ({ cents: 7n }) }, options);
    const name = { 'grpc.ssl_target_name_override': 'localhost' };
    const known = connect(grpc.credentials.createSsl(authority, key, cert), name);
    assert.deepEqual(await ask(known, 'find', {}), { cents: '7' });
    for (const refused of [client, connect(grpc.credentials.createSsl(authority), name)]) {
      await assert.rejects(ask(refused, 'find', {}), { code: grpc.status.UNAVAILABLE });
    }
  });
});
