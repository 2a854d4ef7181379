import assert from 'node:assert/strict';
import { describe, it, mock } from 'node:test';
import { type CallContext, Client, type Interceptor, rawMethod, Server } from '../../../src/index.ts';
import type { InheritedCallOptions } from '../../../src/rpc/calls/call-context.ts';
import type { CallOptions } from '../../../src/rpc/calls/channel.ts';
import { DEFAULT_CALL_SETTINGS } from '../../../src/rpc/engine/call-settings.ts';
import { FrameBuffer, FrameFlag, FrameType } from '../../../src/rpc/wire/frame.ts';
import { VERSIONS, writeHello } from '../../../src/rpc/wire/hello.ts';
import { NO_METADATA } from '../../../src/rpc/wire/metadata.ts';
import { writeRequestHead } from '../../../src/rpc/wire/payloads.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { FakeRpc } from '../../support/fake-transport.ts';
import { Mesh } from '../../support/mesh.ts';

const EMPTY = Buffer.alloc(0);
const TRACE = {
  traceparent: '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01',
  tracestate: 'a=1',
  baggage: 'user=7',
};

describe('the options that a handler passes on', () => {
  it('carry the trace of the call and none of its other metadata', async () => {
    const options = await optionsOf({ metadata: { ...TRACE, authorization: 'secret' } });
    assert.deepEqual({ ...options.metadata }, TRACE);
  });

  it('leave room for metadata of its own, however large the trace is', async () => {
    const options = await optionsOf({
      metadata: { ...TRACE, baggage: 'é'.repeat(2_049), tracestate: 'a'.repeat(513) },
    });
    assert.deepEqual({ ...options.metadata }, { traceparent: TRACE.traceparent });
  });

  for (const [call, own, expected] of [
    [5, undefined, 5],
    [-0.5, undefined, -0.5],
    [5, -1, -1],
    [5, 0, 0],
    [undefined, undefined, undefined],
  ] as const) {
    it(`have a priority: ${call} of the call and ${own} of its own make ${expected}`, async () => {
      const options = await optionsOf(
        call === undefined ? {} : { priority: call },
        own === undefined ? {} : { priority: own },
      );
      assert.equal(options.priority, expected);
    });
  }

  it('ignore a priority that is not a number', async () => {
    assert.equal((await optionsOf({ metadata: { 'rpcnet-priority': 'high' } })).priority, undefined);
  });

  it('have no metadata when there is no trace', async () => {
    assert.equal('metadata' in (await optionsOf({})), false);
    assert.equal('metadata' in (await optionsOf({ metadata: { other: 'x' } })), false);
  });

  it('take more metadata in, which wins over the trace', async () => {
    const options = await optionsOf({ metadata: TRACE }, { metadata: { own: '1', baggage: 'mine' } });
    assert.deepEqual({ ...options.metadata }, { ...TRACE, own: '1', baggage: 'mine' });
    assert.deepEqual({ ...(await optionsOf({}, { metadata: { own: '1' } })).metadata }, { own: '1' });
  });

  for (const [call, own, expected] of [
    [1_000, 200, 200],
    [1_000, 5_000, 1_000],
    [1_000, 0, 1_000],
    [1_000, undefined, 1_000],
    [0, 200, 200],
    [0, undefined, Number.POSITIVE_INFINITY],
  ] as const) {
    it(`have the smaller timeout: ${call} ms of the call and ${own} of its own make ${expected}`, async () => {
      const { timeoutMs = Number.NaN } = await optionsOf(
        { timeoutMs: call },
        own === undefined ? {} : { timeoutMs: own },
      );
      assert.ok(timeoutMs <= expected && timeoutMs > Math.min(expected, 10_000) - 50, `${timeoutMs}`);
    });
  }

  it('leave the inner call of a stream its default timeout', async () => {
    const network = new TestNetwork();
    const server = new Server({ cert: 'any', key: 'any', runtime: network.host('server') });
    const client = new Client('server:1', { defaultTimeoutMs: 200, runtime: network.host('client') });
    const method = rawMethod('T.feed', 'serverStreaming');
    async function* handle(_: Uint8Array, context: CallContext): AsyncGenerator<Uint8Array> {
      yield await client.callRaw('T.wait', EMPTY, context.callOptions()).catch(({ code }) => Buffer.from(code));
    }
    server
      .registerMethod({ kind: 'serverStreaming', method, handle })
      .registerRaw('T.wait', () => new Promise(() => undefined));
    await network.run(server.listen('server:1'));
    const { value } = await network.run(client.stream(method, EMPTY, { itemTimeoutMs: 1_000 }).next());
    assert.equal(String(value), 'DEADLINE_EXCEEDED');
  });

  it('keep what else was given', async () => {
    const options = await optionsOf({}, { idempotent: true, itemTimeoutMs: 5 });
    assert.deepEqual([options.idempotent, options.itemTimeoutMs], [true, 5]);
  });

  it('end with either signal', async () => {
    for (const which of ['caller', 'handler']) {
      const caller = new AbortController();
      const handler = new AbortController();
      const { rpc, inner } = await nested({ signal: caller.signal }, { signal: handler.signal });
      assert.equal((await inner).signal.aborted, false);
      (which === 'caller' ? caller : handler).abort();
      await rpc.settle();
      assert.equal((await inner).signal.aborted, true);
    }
  });
});

describe('the signal of the options that a handler passes on', () => {
  const WAYS: Record<string, (options: InheritedCallOptions, context: CallContext) => CallOptions> = {
    'as they are': (options) => options,
    spread: (options) => ({ ...options, idempotent: true }),
    'as their signal alone': ({ signal }) => ({ signal }),
    'as a prototype': (options) => Object.create(options),
    'through a proxy': (options) => new Proxy(options, {}),
    'merged once more': (options, context) => context.callOptions(options),
    frozen: (options) => Object.freeze(options),
  };
  const DETACHED: typeof WAYS = {
    'a copy with another signal': (options) => ({ ...options, signal: new AbortController().signal }),
    'a copy without it': ({ signal: _, ...others }) => others,
    'an assigned one': (options) => Object.assign(options, { signal: undefined }),
    'a defined one': (options) => Object.defineProperty(options, 'signal', { value: new AbortController().signal }),
    'one in front of them': (options) => Object.setPrototypeOf({ signal: new AbortController().signal }, options),
    'a deleted one': (options) => (Reflect.deleteProperty(options, 'signal') ? options : assert.fail()),
  };

  for (const through of ['a client', 'an intercepted client', 'a pool'] as const) {
    for (const [way, change] of Object.entries(WAYS))
      it(`cancels a call and a stream through ${through}, passed on ${way}`, async () => {
        assert.deepEqual(await cancelledAtLeaf(through, change), [true, true]);
      });

    for (const [way, change] of Object.entries(DETACHED))
      it(`gives way through ${through} to ${way}`, async () => {
        assert.deepEqual(await cancelledAtLeaf(through, change), [false, false]);
      });
  }

  it('is that of the context, and their only property besides the timeout', async () => {
    await cancelledAtLeaf('a client', (options, context) => {
      if (options.signal !== context.signal) return {};
      assert.deepEqual(options, { timeoutMs: options.timeoutMs, signal: context.signal });
      return options;
    }).then((cancelled) => assert.deepEqual(cancelled, [true, true]));
  });

  for (const through of ['a client', 'a pool'] as const)
    it(`is not created for calls through ${through}`, async () => {
      const { mesh, relay } = await relayThrough(through, (options) => options, Buffer.from('quick'));
      await mesh.network.run(relay());
      const signals = mock.getter(AbortController.prototype, 'signal');
      await mesh.network.run(relay()).finally(() => signals.mock.restore());
      assert.equal(signals.mock.callCount(), 0);
    });
});

type Way = 'a client' | 'an intercepted client' | 'a pool';
type Change = (options: InheritedCallOptions, context: CallContext) => CallOptions;

/** Whether the handlers of an inner call and an inner stream are cancelled when the outer call is. */
async function cancelledAtLeaf(through: Way, change: Change): Promise<boolean[]> {
  const { mesh, relay, leaves } = await relayThrough(through, change, EMPTY);
  const controller = new AbortController();
  relay({ signal: controller.signal }).catch(() => undefined);
  await mesh.network.advance(500);
  controller.abort();
  await mesh.network.advance(500);
  return leaves.map(({ signal }) => signal.aborted);
}

/** A handler that makes a call and a stream. Their handlers never end if the request is empty. */
async function relayThrough(through: Way, change: Change, request: Uint8Array) {
  const mesh = await Mesh.start();
  const [call, feed] = [rawMethod('Leaf.call', 'unary'), rawMethod('Leaf.feed', 'serverStreaming')];
  const leaves: CallContext[] = [];
  const handle = async (bytes: Uint8Array, context: CallContext): Promise<Uint8Array> => {
    leaves.push(context);
    return bytes.length > 0 ? bytes : new Promise(() => undefined);
  };
  async function* handleFeed(bytes: Uint8Array, context: CallContext): AsyncGenerator<Uint8Array> {
    yield await handle(bytes, context);
  }
  const methods = [
    { kind: 'unary' as const, method: call, handle },
    { kind: 'serverStreaming' as const, method: feed, handle: handleFeed },
  ];
  await mesh.node('leaf', { tags: { role: 'worker' }, services: [{ name: 'Leaf', methods }] });
  const middle = await mesh.node('middle');
  const interceptors: Interceptor[] = through === 'an intercepted client' ? [(next) => next] : [];
  const inner =
    through === 'a pool'
      ? middle.workers.channel()
      : new Client('leaf:1', { interceptors, runtime: middle.server.runtime });
  middle.server.registerRaw('Middle.relay', async (bytes, context) => {
    const read = async (): Promise<void> => {
      for await (const _ of inner.stream(feed, bytes, change(context.callOptions(), context)));
    };
    await Promise.all([inner.unary(call, bytes, change(context.callOptions(), context)), read()]);
    return EMPTY;
  });
  const client = new Client('middle:1', { runtime: mesh.network.host('client') });
  return { mesh, leaves, relay: (options?: CallOptions) => client.callRaw('Middle.relay', request, options) };
}

describe('a call whose time was up before its request was complete', () => {
  it('never reaches its handler, although the timer is late', async () => {
    const rpc = new FakeRpc();
    const server = rpc.server();
    let calls = 0;
    server.registerRaw('T.late', () => {
      calls++;
      return EMPTY;
    });
    await server.listen('server:1');
    const lane = (await rpc.transport.connect('server:1', { alpn: 'rpcnet/1' })).openLane();
    let received: Uint8Array = Buffer.alloc(0);
    lane.setHandler({
      onData: (bytes) => {
        received = bytes;
      },
      onDrain: () => undefined,
      onEnd: (reason) => assert.fail(reason),
    });
    const hello = {
      ...DEFAULT_CALL_SETTINGS,
      minVersion: VERSIONS.min,
      maxVersion: VERSIONS.max,
      features: 0,
      methods: [],
    };
    lane.write(frame(FrameType.HELLO, 0, (out) => writeHello(hello, out.writer)));
    const head = { method: 0, remainingMs: 100, metadata: NO_METADATA };
    lane.write(
      frame(FrameType.REQUEST, 1, (out) => writeRequestHead(head, out.writer) | FrameFlag.DATA | FrameFlag.MORE),
    );
    await rpc.settle();
    assert.equal(server.inFlight, 0, 'it counts when it is complete');
    rpc.runtime.deadlines.close();
    rpc.wire.clock.advance(101);
    lane.write(frame(FrameType.MESSAGE, 1, (out) => out.writer.writeRaw(Buffer.from('late'))));
    await rpc.settle();
    assert.deepEqual([calls, server.inFlight], [0, 0]);
    assert.deepEqual([received[2], received[8]], [FrameType.ERROR, 4]);
  });
});

/** A frame; `write` appends the payload and may give flags. */
function frame(type: number, callId: number, write: (out: FrameBuffer) => unknown): Buffer {
  const out = new FrameBuffer();
  const start = out.begin(type, 0, callId);
  const flags = write(out);
  out.addFlags(start, typeof flags === 'number' ? flags : 0);
  out.finish(start);
  return out.take();
}

async function optionsOf(options: CallOptions, extra?: CallOptions): Promise<InheritedCallOptions> {
  return (await nested(options, extra)).inner;
}

/** What `callOptions` gives in the handler of a call, which then waits. */
async function nested(
  options: CallOptions,
  extra?: CallOptions,
): Promise<{ readonly rpc: FakeRpc; readonly inner: Promise<InheritedCallOptions> }> {
  const rpc = new FakeRpc();
  const server = rpc.server();
  const inner = new Promise<InheritedCallOptions>((resolve) => {
    server.registerRaw('T.wait', (_, context) => {
      resolve(context.callOptions(extra));
      return new Promise(() => undefined);
    });
  });
  await server.listen('server:1');
  rpc
    .client()
    .callRaw('T.wait', EMPTY, options)
    .catch(() => undefined);
  await rpc.until(inner);
  return { rpc, inner };
}
