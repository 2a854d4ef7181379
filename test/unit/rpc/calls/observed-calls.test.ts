import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { type MethodDescriptor, rawMethod } from '../../../../src/codecs/layout/method.ts';
import { Server } from '../../../../src/node/server.ts';
import type { CallContext } from '../../../../src/rpc/calls/call-context.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import type { ClientOptions } from '../../../../src/rpc/client/client-options.ts';
import type { CallMeter } from '../../../../src/rpc/meters/call-meter.ts';
import type { ServerOptions } from '../../../../src/rpc/server/server-options.ts';
import { TestNetwork } from '../../../../src/testing.ts';

const EMPTY = Buffer.alloc(0);
const count: MethodDescriptor<Uint8Array, Uint8Array> = rawMethod('Test.count', 'serverStreaming');

describe('calls that are counted', () => {
  it('have the same numbers at both sides, failed ones by code', async () => {
    const { network, client, server, clientHost } = await started();
    const calls = Array.from({ length: 1_000 }, (_, i) =>
      client.callRaw('Test.end', Buffer.from(FAILURES[i] ?? 'OK')).catch(() => EMPTY),
    );
    await network.run(Promise.all(calls));
    const expected = { 'Test.end': { OK: 993, NOT_FOUND: 4, ABORTED: 2, UNAVAILABLE: 1 } };
    assert.deepEqual(countsOf(server.meter), expected);
    assert.deepEqual(countsOf(clientHost.meter), expected);
  });

  it('take from the request to the end of the answer', async () => {
    const { network, client, server, clientHost } = await started({}, {}, 10);
    await network.run(client.callRaw('Test.sleep', Buffer.from('100')));
    await network.run(readAll(client.stream(count, Buffer.from('3'))));
    for (const method of ['Test.sleep', 'Test.count']) {
      const sumMs = server.meter.to().of(method).outcomes().get('OK')?.sumMs ?? 0;
      assert.ok(
        method === 'Test.sleep' ? sumMs >= 100 && sumMs < 105 : sumMs >= 30 && sumMs < 35,
        `${method} ${sumMs}`,
      );
    }
    // The first call has waited for its connection.
    const [sleep] = clientHost.meter.entries();
    assert.ok((sleep?.meter.outcomes().get('OK')?.sumMs ?? 0) >= 140);
  });

  it('end with what their caller sees: deadlines, streams that are left, servers that cannot be reached', async () => {
    const { network, client, server, clientHost } = await started();
    await assert.rejects(network.run(client.callRaw('Test.sleep', Buffer.from('900'), { timeoutMs: 50 })), {
      code: 'DEADLINE_EXCEEDED',
    });
    const stream = client.stream(count, Buffer.from('9'));
    await network.run(stream.next());
    await network.run(stream.return?.() as Promise<unknown>);
    await network.advance(50);
    const expected = { 'Test.sleep': { DEADLINE_EXCEEDED: 1 }, 'Test.count': { CANCELLED: 1 } };
    assert.deepEqual(countsOf(server.meter), expected);
    assert.deepEqual(countsOf(clientHost.meter), expected);

    const lost = new Client('nowhere:1', { runtime: clientHost, metrics: true });
    const waiting = Promise.allSettled([
      lost.callRaw('Test.end', EMPTY, { timeoutMs: 100 }),
      readAll(lost.stream(count, EMPTY, { timeoutMs: 100 })),
    ]);
    await network.advance(50);
    assert.equal(clientHost.meter.waitingCalls, 2);
    await network.run(waiting);
    assert.equal(clientHost.meter.waitingCalls, 0);
    assert.deepEqual(countsOf(clientHost.meter, 'nowhere'), {
      'Test.end': { DEADLINE_EXCEEDED: 1 },
      'Test.count': { DEADLINE_EXCEEDED: 1 },
    });
  });

  it('are counted once when they are made again at the next server', async () => {
    const { network, client, server, clientHost, serverHost } = await started();
    await network.run(client.connect());
    const closing = server.close();
    const answer = client.callRaw('Test.end', Buffer.from('OK'));
    await network.run(closing);
    const next = newServer({ runtime: serverHost });
    await network.run(next.listen('server:1'));
    await network.run(answer);
    assert.deepEqual(countsOf(clientHost.meter), { 'Test.end': { OK: 1 } });
    assert.ok((clientHost.meter.connections.attempts.get('OK') ?? 0) >= 2);
  });

  it('are refused with a reason that the server counts', async () => {
    const { network, client, server } = await started({ maxServerCalls: 1 });
    const running = client.callRaw('Test.sleep', Buffer.from('100'));
    await network.advance(10);
    await assert.rejects(network.run(client.callRaw('Test.end', EMPTY)), { code: 'RESOURCE_EXHAUSTED' });
    await network.run(running);
    server.admission.setReadOnly('the test says so');
    await assert.rejects(network.run(client.callRaw('Test.end', EMPTY)), { code: 'UNAVAILABLE' });
    server.admission.setReadOnly(undefined);
    await assert.rejects(network.run(client.callRaw('Test.unknown', EMPTY)), { code: 'UNIMPLEMENTED' });
    assert.deepEqual(Object.fromEntries(server.admission.refusals), { serverFull: 1, readOnly: 1, unknownMethod: 1 });
    assert.deepEqual(countsOf(server.meter), { 'Test.sleep': { OK: 1 } });
  });

  it('leave no gauge behind when counting is switched while they run', async () => {
    const { network, client, server, clientHost } = await started({ metrics: undefined }, { metrics: undefined });
    const calls: Promise<unknown>[] = [];
    for (let round = 0; round < 100; round++) {
      const stops = [server.meter.turnOn(), clientHost.meter.turnOn()];
      calls.push(client.callRaw('Test.sleep', Buffer.from('7')));
      await network.advance(1);
      for (const stop of stops) stop();
      calls.push(client.callRaw('Test.sleep', Buffer.from('7')));
      await network.advance(1);
    }
    await network.run(Promise.all(calls));
    for (const meter of [server.meter, clientHost.meter]) {
      assert.deepEqual(countsOf(meter), { 'Test.sleep': { OK: 100 } });
      assert.ok(meter.entries().every((entry) => entry.meter.active === 0));
    }
  });
});

describe('connections', () => {
  it('are counted with their bytes, whether calls are or not', async () => {
    const { network, client, server, clientHost } = await started({ metrics: undefined }, { metrics: undefined });
    await network.run(client.callRaw('Test.end', Buffer.from('OK')));
    const [there, here] = [server.meter.connections, clientHost.meter.connections];
    assert.ok(here.sentBytes > 0);
    assert.equal(here.sentBytes, there.receivedBytes);
    assert.equal(here.receivedBytes, there.sentBytes);
    assert.deepEqual([...here.open.values(), ...there.open.values()], [1, 1]);
    await client.close();
    await network.advance(10);
    assert.deepEqual([...here.open.values(), ...there.open.values()], [0, 0]);
    assert.deepEqual(countsOf(server.meter), {});
  });
});

/** How the first calls of a thousand end. */
const FAILURES = ['NOT_FOUND', 'ABORTED', 'NOT_FOUND', 'UNAVAILABLE', 'NOT_FOUND', 'ABORTED', 'NOT_FOUND'];

type Options<T> = { readonly [K in keyof T]?: T[K] | undefined };

async function started(
  serverOptions: Options<ServerOptions> = {},
  clientOptions: Options<ClientOptions> = {},
  latencyMs = 0,
) {
  const network = new TestNetwork({ latencyMs });
  const [serverHost, clientHost] = [network.host('server'), network.host('client')];
  const server = newServer({ metrics: true, runtime: serverHost, ...serverOptions } as Partial<ServerOptions>);
  await network.run(server.listen('server:1'));
  const client = new Client('server:1', { metrics: true, runtime: clientHost, ...clientOptions } as ClientOptions);
  return { network, server, client, serverHost, clientHost };
}

function newServer(options: Partial<ServerOptions>): Server {
  const server = new Server({ cert: 'cert', key: 'key', ...options });
  server.registerRaw('Test.end', (bytes) => {
    const code = String(bytes);
    if (code === 'OK') return EMPTY;
    throw new RpcError(code as RpcError['code'], 'as it was asked');
  });
  const afterVirtual = (ms: number, { clock }: CallContext): Promise<void> =>
    new Promise((resolve) => clock?.schedule(ms, resolve));
  server.registerRaw('Test.sleep', async (bytes, context) => {
    await afterVirtual(Number(String(bytes)), context);
    return EMPTY;
  });
  async function* handle(bytes: Uint8Array, context: CallContext): AsyncGenerator<Uint8Array> {
    for (let i = 0; i < Number(String(bytes)); i++) {
      await afterVirtual(10, context);
      yield EMPTY;
    }
  }
  return server.registerMethod({ kind: 'serverStreaming', method: count, handle });
}

async function readAll(items: AsyncIterable<unknown>): Promise<void> {
  for await (const _ of items);
}

/** How many calls of each method ended how. */
function countsOf(meter: CallMeter, host?: string): Record<string, Record<string, number>> {
  const counts: Record<string, Record<string, number>> = {};
  for (const { destination, method, meter: calls } of meter.entries()) {
    if (host !== undefined && host !== destination) continue;
    for (const [status, durations] of calls.outcomes())
      counts[method] = { ...counts[method], [status]: durations.count };
  }
  return counts;
}
