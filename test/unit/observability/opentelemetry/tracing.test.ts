// Needs its own process: it traces all calls of the process.
import assert from 'node:assert/strict';
import { beforeEach, describe, it } from 'node:test';
import { propagation, SpanKind, SpanStatusCode } from '@opentelemetry/api';
import { ParentBasedSampler, SamplingDecision } from '@opentelemetry/sdk-trace-node';
import { z } from 'zod';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { defineService, passOn } from '../../../../src/index.ts';
import { Server } from '../../../../src/node/server.ts';
import { traceRpcNet } from '../../../../src/opentelemetry.ts';
import type { CallContext } from '../../../../src/rpc/calls/call-context.ts';
import type { Interceptor } from '../../../../src/rpc/calls/intercepted-call.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { HealthClient } from '../../../../src/rpc/services/health.ts';
import { TestNetwork } from '../../../../src/testing.ts';
import { Cache, Mesh } from '../../../support/mesh.ts';
import { recordSpans, spanTree } from '../../../support/recorded-spans.ts';
import { StreamingPool } from '../../../support/streaming-pool.ts';

const EMPTY = Buffer.alloc(0);
const count = rawMethod('T.count', 'serverStreaming');
const sum = rawMethod('T.sum', 'clientStreaming');

let decision = SamplingDecision.RECORD_AND_SAMPLED;
const exporter = recordSpans(new ParentBasedSampler({ root: { shouldSample: () => ({ decision }) } }));
// Only true is consent, and not what an async function returns.
traceRpcNet({
  metadataKeys: ['tenant'],
  trustRemote: ({ metadata }) => metadata.stranger === undefined || (Promise.resolve(false) as never),
});

beforeEach(() => {
  decision = SamplingDecision.RECORD_AND_SAMPLED;
  exporter.reset();
});

describe('the spans of a call', () => {
  for (const [tenant, name] of [
    ['acme', 'acme'],
    [0, '0'],
    [undefined, undefined],
  ])
    it(`name the tenant ${tenant} on both sides`, async () => {
      const network = new TestNetwork();
      const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host('server') });
      await network.run(server.registerRaw('T.echo', (bytes) => bytes).listen('server:1'));
      await network.run(
        new Client('server:1', { runtime: network.host('client') }).callRaw('T.echo', EMPTY, { tenant }),
      );
      const spans = exporter.getFinishedSpans().filter((span) => span.name === 'T.echo');
      assert.deepEqual(
        spans.map(({ attributes }) => attributes['rpcnet.tenant']),
        [name, name],
      );
    });

  it('name no tenant at the server if the caller is not verified', async () => {
    const { network, client } = await started();
    await network.run(client.callRaw('T.end', Buffer.from('OK'), { tenant: 'acme' }));
    assert.deepEqual(
      exporter.getFinishedSpans().map(({ attributes }) => attributes['rpcnet.tenant']),
      [undefined, 'acme'],
    );
  });

  for (const [what, request, tree] of [
    ['an answer', 'OK', ['CLIENT T.end OK', '  SERVER T.end OK']],
    ['a mistake of the caller', 'NOT_FOUND', ['CLIENT T.end NOT_FOUND!', '  SERVER T.end NOT_FOUND']],
    ['a failure of the handler', 'crash', ['CLIENT T.end INTERNAL!', '  SERVER T.end INTERNAL!']],
    ['a deadline that passed', 'sleep', ['CLIENT T.end DEADLINE_EXCEEDED!', '  SERVER T.end DEADLINE_EXCEEDED!']],
  ] as const) {
    it(`show ${what}`, async () => {
      const { network, client } = await started();
      await network.run(client.callRaw('T.end', Buffer.from(request), { timeoutMs: 500 }).catch(() => EMPTY));
      await network.advance(1_000);
      assert.deepEqual(spanTree(exporter.getFinishedSpans()), tree);
    });
  }

  it('follow a peer that moves, and keep no attribute of an earlier call', async () => {
    const network = new TestNetwork();
    const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host('server') });
    server.registerRaw('T.move', (bytes, { connection }) => {
      Object.defineProperty(connection, 'peer', {
        value: { ...connection.peer, address: 'elsewhere:7' },
        configurable: true,
      });
      return bytes;
    });
    await network.run(server.listen('server:1'));
    const client = new Client('server:1', { runtime: network.host('client') });
    await network.run(client.callRaw('T.move', EMPTY, { tenant: 'acme' }));
    await network.run(client.callRaw('T.move', EMPTY));
    const keys = ['server.address', 'server.port', 'network.peer.address', 'rpcnet.tenant'];
    assert.deepEqual(
      exporter.getFinishedSpans().map(({ attributes }) => keys.map((key) => attributes[key])),
      [
        ['server', 1, 'client', 'acme'],
        ['server', 1, 'server', 'acme'],
        ['server', 1, 'elsewhere', undefined],
        ['server', 1, 'server', undefined],
      ],
    );
  });

  it('keep only the ends of a huge error message', async () => {
    const { network, client } = await started();
    await assert.rejects(network.run(client.callRaw('T.end', Buffer.alloc(100_000, 'x'))));
    assert.match(
      exporter.getFinishedSpans()[0]?.status.message ?? '',
      /^too long: x{1990}… \(96010 more characters\) …x{2000}$/,
    );
  });

  it('count the messages of streams, read to the end or left', async () => {
    const { network, client } = await started();
    assert.equal(String(await network.run(client.unary(sum, [EMPTY, EMPTY, EMPTY]))), '3');
    await network.run(readSome(client.stream(count, EMPTY), 9));
    await network.run(readSome(client.stream(count, EMPTY), 1));
    await network.advance(100);
    const spans = exporter.getFinishedSpans();
    assert.deepEqual(spanTree(spans), [
      ...['CLIENT T.sum OK', '  SERVER T.sum OK'],
      ...['CLIENT T.count OK', '  SERVER T.count OK'],
      ...['CLIENT T.count CANCELLED', '  SERVER T.count CANCELLED'],
    ]);
    const [sumAtServer, sumAtClient, countAtServer, countAtClient] = spans.map(({ attributes }) => attributes);
    assert.equal(sumAtServer?.['rpcnet.messages.received'], 3);
    assert.equal(sumAtClient?.['rpcnet.messages.sent'], 3);
    assert.equal(countAtServer?.['rpcnet.messages.sent'], 4);
    assert.equal(countAtClient?.['rpcnet.messages.received'], 4);
  });

  it('leave the requests of a refused call unopened, so that another worker can take them', async () => {
    const { network, client } = await started();
    const requests = { [Symbol.asyncIterator]: () => assert.fail('opened') };
    await network.run(client.close());
    await assert.rejects(network.run(client.unary(sum, requests)), { name: 'RpcError', message: /closed/ });
  });

  it('cost no error for each malformed entry of a baggage, and keep a good one', async (t) => {
    const { network, client } = await started();
    const userOf = async (baggage: string): Promise<string> =>
      String(await network.run(client.callRaw('T.user', EMPTY, { metadata: { baggage } })));
    assert.equal(await userOf('user=a%20b'), 'a b');
    const decode = t.mock.method(globalThis, 'decodeURIComponent');
    await userOf('%=%,'.repeat(1_000));
    assert.ok(decode.mock.callCount() < 10, `${decode.mock.callCount()} times`);
  });

  it('of a caller that is not trusted are not passed on with callOptions()', async () => {
    const { network, client } = await started();
    const inherited = async (metadata: Record<string, string>): Promise<string> =>
      String(await network.run(client.callRaw('T.inherited', EMPTY, { metadata: { ...metadata, baggage: 'user=a' } })));
    assert.deepEqual([await inherited({}), await inherited({ stranger: '1' })], ['traceparent,baggage', '']);
  });

  it('send no baggage at all when encoding makes it too large', async () => {
    const { network, client } = await started();
    for (const padding of [`p=${':'.repeat(1_363)}`, `p=a;${'€'.repeat(1_400)}`]) {
      const metadata = { baggage: `user=admin,${padding}` };
      assert.equal(String(await network.run(client.callRaw('T.user', EMPTY, { metadata }))), '');
    }
  });

  it('show each attempt of an interceptor that retries', async () => {
    const twice: Interceptor = (next) => async (call) => {
      await next(call);
      return next(call);
    };
    const { network, client } = await started([twice]);
    await network.run(client.callRaw('T.end', Buffer.from('OK')));
    assert.equal(spanTree(exporter.getFinishedSpans()).length, 4);
  });

  it('have the metadata that is asked for, and no other', async () => {
    const { network, client } = await started();
    await network.run(client.callRaw('T.end', Buffer.from('OK'), { metadata: { tenant: 'acme', token: 'secret' } }));
    for (const { attributes } of exporter.getFinishedSpans()) {
      assert.deepEqual(attributes['rpc.request.metadata.tenant'], ['acme']);
      assert.ok(!JSON.stringify(attributes).includes('secret'));
    }
  });

  it('leave out the methods of the library', async () => {
    const { network, client } = await started();
    assert.equal(await network.run(new HealthClient(client).check()), 'SERVING');
    assert.deepEqual(exporter.getFinishedSpans(), []);
  });
});

describe('a call of a cluster client', () => {
  const attempt = ['  CLIENT Chat.complete OK', '    SERVER Chat.complete OK'];

  it('has one span, with its waiting and its attempt inside', async () => {
    const pool = await StreamingPool.start(0);
    const reading = pool.read({ items: 2 });
    await pool.addWorker();
    await pool.network.run(reading);
    const [root, ...inside] = spanTree(exporter.getFinishedSpans());
    assert.equal(root, 'INTERNAL Chat.complete OK');
    assert.deepEqual(inside.sort(), [...attempt, '  INTERNAL wait for a worker'].sort());
  });

  it('has one span when its stream resumes at another worker', async () => {
    const pool = await StreamingPool.start(1);
    const reading = pool.read({ options: { resume: () => Buffer.from('1') } });
    await pool.addWorker();
    await pool.network.run(Promise.all([pool.servers[0]?.close({ graceMs: 0 }), reading]));
    const tree = spanTree(exporter.getFinishedSpans()).filter((line) => !line.includes('SERVER'));
    assert.deepEqual(tree, ['INTERNAL Chat.complete OK', '  CLIENT Chat.complete UNAVAILABLE!', attempt[0]]);
  });

  it('has no error for an attempt that a full worker has turned away', async () => {
    const pool = await StreamingPool.start(1);
    const other = await pool.addCaller('other');
    await pool.network.run(Promise.all([pool.read({ items: 1 }), pool.read({ items: 1, workers: other })]));
    const refusals = spanTree(exporter.getFinishedSpans()).filter((line) => !/OK$|wait for a worker/.test(line));
    assert.deepEqual(refusals, ['  CLIENT Chat.complete RESOURCE_EXHAUSTED']);
  });

  it('has a span without an error when it is cancelled while it waits', async () => {
    const pool = await StreamingPool.start(0);
    const abort = new AbortController();
    pool.network.clock.schedule(100, () => abort.abort());
    await assert.rejects(pool.network.run(pool.read({ options: { signal: abort.signal } })), { code: 'CANCELLED' });
    assert.deepEqual(spanTree(exporter.getFinishedSpans()), [
      'INTERNAL Chat.complete CANCELLED',
      '  INTERNAL wait for a worker',
    ]);
  });
});

describe('the trace of a call', () => {
  it('goes on unrecorded when it is not sampled', async () => {
    decision = SamplingDecision.NOT_RECORD;
    const { network, client } = await started();
    const traceparent = String(await network.run(client.callRaw('T.traceparent', EMPTY)));
    assert.match(traceparent, /^00-[0-9a-f]{32}-[0-9a-f]{16}-00$/u);
    assert.deepEqual(exporter.getFinishedSpans(), []);
  });

  it('is only linked by a server that does not trust the caller', async () => {
    const { network, client } = await started();
    await network.run(client.callRaw('T.end', Buffer.from('OK'), { metadata: { stranger: 'yes' } }));
    const [atServer, atClient] = exporter.getFinishedSpans();
    assert.notEqual(atServer?.spanContext().traceId, atClient?.spanContext().traceId);
    assert.equal(atServer?.links[0]?.context.spanId, atClient?.spanContext().spanId);
  });

  it('goes on from the options of a handler that has lost its async context', async () => {
    const { network, client } = await started();
    const traceparent = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01';
    await network.run(client.callRaw('T.end', Buffer.from('OK'), { metadata: { traceparent } }));
    assert.deepEqual(spanTree(exporter.getFinishedSpans(), 'b7ad6b7169203331'), [
      'CLIENT T.end OK',
      '  SERVER T.end OK',
    ]);
  });
});

describe('the span of a further attempt', () => {
  const reasons = () =>
    exporter.getFinishedSpans().flatMap(({ attributes }) => (attributes['rpcnet.attempt.reason'] ? [attributes] : []));

  it('has the reason, in a pool', async () => {
    const mesh = await Mesh.start('ab');
    for (const nodeId of 'ab') mesh.sick.add(nodeId);
    await assert.rejects(mesh.network.run(mesh.nodes.seed.client(Cache).run(1, { idempotent: true })));
    assert.deepEqual(
      reasons().map((attributes) => [attributes['rpcnet.attempt'], attributes['rpcnet.attempt.reason']]),
      [
        [2, 'retryable_error'],
        [3, 'retryable_error'],
      ],
    );
  });

  it('has the reason, when a standalone client resends a call and resumes a stream', async () => {
    const mesh = await Mesh.start('a');
    const { network } = mesh;
    const cache = Cache.client(await network.run(Client.connect('a:1', { runtime: network.host('client') })));
    const both = Promise.all([
      cache.run(100, { idempotent: true }),
      readSome(cache.watch(20, { resume: () => 1 }), 99),
    ]);
    await network.advance(50);
    network.kill('a');
    await mesh.worker('a');
    await network.run(both);
    assert.deepEqual(
      reasons()
        .map((attributes) => [attributes['rpc.method'], attributes['rpcnet.attempt.reason']])
        .sort(),
      [
        ['Cache.run', 'connection_lost'],
        ['Cache.watch', 'connection_lost'],
      ],
    );
  });
});

async function started(
  interceptors: readonly Interceptor[] = [],
): Promise<{ readonly network: TestNetwork; readonly client: Client }> {
  const network = new TestNetwork({ latencyMs: 0 });
  const server = new Server({ cert: 'cert', key: 'key', health: true, runtime: network.host('server') });
  server.registerRaw('T.user', () => Buffer.from(propagation.getActiveBaggage()?.getEntry('user')?.value ?? ''));
  server.registerRaw('T.inherited', (_, context) =>
    Buffer.from(Object.keys(context.callOptions().metadata ?? {}).join()),
  );
  server.registerRaw('T.end', async (request) => {
    const text = String(request);
    if (text.length > 1_000) throw new RangeError(`too long: ${text}`);
    if (text === 'crash') throw new TypeError('a mistake');
    if (text === 'sleep') await new Promise<void>((resolve) => network.clock.schedule(900, resolve));
    if (text === 'NOT_FOUND') throw new RpcError(text, 'not here');
    return request;
  });
  server.registerMethod({
    kind: 'unary',
    method: rawMethod('T.traceparent'),
    handle: (_: Uint8Array, { metadata }: CallContext) => Buffer.from(String(metadata.traceparent)),
  });
  server.registerMethod({
    kind: 'serverStreaming',
    method: count,
    async *handle() {
      for (const text of ['1', '2', '3', '4']) {
        yield Buffer.from(text);
        await new Promise<void>((resolve) => network.clock.schedule(10, resolve));
      }
    },
  });
  server.registerMethod({
    kind: 'clientStreaming',
    method: sum,
    async handle(requests: AsyncIterable<Uint8Array>) {
      let sum = 0;
      for await (const _ of requests) sum++;
      return Buffer.from(String(sum));
    },
  });
  await network.run(server.listen('server:1'));
  return { network, client: new Client('server:1', { runtime: network.host('client'), interceptors }) };
}

async function readSome(items: AsyncIterable<unknown>, most: number): Promise<void> {
  let read = 0;
  for await (const _ of items) if (++read === most) return;
}

describe('the span of a handler that uses passOn', () => {
  const error = z.object({ kind: z.literal('declined') });
  const method = { input: z.string(), output: z.string() };
  const Payments = defineService('Payments', { charge: method }, { error: z.object({ kind: z.string() }) });

  for (const [what, outerError] of Object.entries({ synchronous: error, asynchronous: error.refine(async () => true) }))
    for (const [kind, code] of Object.entries({ declined: 'ABORTED', fraud: 'INTERNAL' }))
      it(`has ${code}, as its caller, for the error ${kind} and a ${what} schema`, async () => {
        const Orders = defineService('Orders', { place: method }, { error: outerError });
        const mesh = await Mesh.start();
        const join = (nodeId, service) => mesh.node(nodeId, { tags: { role: 'worker' }, services: [service] });
        await join('payments', Payments.implement({ charge: () => Promise.reject(Payments.error({ kind })) }));
        const place = (card, context) => node.client(Payments).charge(card, context.callOptions()).catch(passOn);
        const node = await join('orders', Orders.implement({ place }));
        assert.equal((await mesh.failure(mesh.nodes.seed.client(Orders).place('card'))).code, code);
        const isServerSpan = (span) => span.name === 'Orders.place' && span.kind === SpanKind.SERVER;
        const { attributes, status } = exporter.getFinishedSpans().find(isServerSpan);
        assert.equal(attributes['rpc.status_code'], code);
        assert.equal(status.code === SpanStatusCode.ERROR, code === 'INTERNAL');
      });
});
