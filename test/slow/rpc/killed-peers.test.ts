import assert from 'node:assert/strict';
import { once } from 'node:events';
import { before, describe, it, type TestContext } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { Deferred } from '../../../src/base/util/wait.ts';
import { Server } from '../../../src/node/server.ts';
import { quicTransport } from '../../../src/transports/quic/quic-transport.ts';
import { ALPN } from '../../integration/transports/conformance/bench.ts';
import { echoFrames, exchangeOne } from '../../integration/transports/conformance/exchange.ts';
import { startScenario } from '../../support/child-scenario.ts';
import { createTestCertificates, type TestCertificates } from '../../support/test-certificates.ts';
import { HAS_QUIC } from '../../support/transport-by-name.ts';
import { watchConnection, within } from '../../support/watched-connection.ts';

describe('QUIC after a process was killed', { skip: process.platform !== 'linux' || !HAS_QUIC }, () => {
  let certificates: TestCertificates;
  before(async () => {
    certificates = await createTestCertificates();
  });

  it('tells all 300 clients of a restarted server that their connections are gone', async (t) => {
    const { node, authority } = certificates;
    const transport = quicTransport();
    const old = startScenario('echo-process.ts', { ...node, transport: 'quic', alpn: ALPN });
    t.after(() => old.process.kill('SIGKILL'));
    const address = String(await old.nextMessage());
    const connect = () => transport.connect(address, { alpn: ALPN, ca: authority.cert, connectTimeoutMs: 20_000 });
    const clients = await Promise.all(Array.from({ length: 300 }, async () => watchConnection(await connect())));
    t.after(() => clients.map(({ connection }) => connection.close(0, '')));
    await Promise.all(clients.map(({ connection }) => exchangeOne(connection)));

    old.process.kill('SIGKILL');
    await once(old.process, 'exit');
    const restarted = await transport.listen({ address, ...node, alpn: ALPN, onConnection: echoFrames });
    t.after(() => restarted.close());
    // A client with a datagram in flight may know already.
    const open = await Promise.all(
      clients.map(async (client) => ((await Promise.race([client.closed, undefined])) ? [] : [client])),
    );
    for (const { connection } of open.flat()) connection.openLane().write(Buffer.from('x'));
    // At 50 resets a second, the default of QUIC libraries, this would take 6 s at the very least.
    const ends = await within(5_000, 'the resets', Promise.all(clients.map(({ closed }) => closed)));
    for (const { reason } of ends) assert.match(reason, /its process was restarted|nothing listens/);
  });

  /** A server whose handler runs for a caller in another process, until `response` resolves or the call is cancelled. */
  async function startCall(t: TestContext) {
    const [started, response] = [new Deferred<AbortSignal>(), new Deferred<Uint8Array>()];
    const server = new Server({ ...certificates.node, transport: 'quic' });
    server.registerRaw('Test.work', (_request, { signal }) => {
      signal.addEventListener('abort', () => response.resolve(Buffer.alloc(0)));
      started.resolve(signal);
      return response.promise;
    });
    t.after(() => server.close({ graceMs: 0 }));
    const caller = startScenario('caller-process.ts', {
      address: await server.listen('127.0.0.1:0'),
      ca: certificates.authority.cert,
    });
    t.after(() => caller.process.kill('SIGKILL'));
    return { server, caller, response, signal: await within(15_000, 'the call', started.promise) };
  }

  it('closes a server without waiting 7 s for its killed caller to show a new port', async (t) => {
    const { server, caller, signal } = await startCall(t);
    caller.process.kill('SIGKILL');
    await once(caller.process, 'exit');
    await within(5_000, 'the close', server.close({ graceMs: 60_000 }));
    assert.equal(signal.aborted, true);
  });

  it('lets a closing server respond to a caller that is only blocked', async (t) => {
    const { server, caller, response, signal } = await startCall(t);
    caller.process.kill('SIGSTOP');
    const closed = server.close({ graceMs: 60_000 });
    await pause(500);
    assert.equal(signal.aborted, false);
    response.resolve(Buffer.from('done'));
    await pause(500);
    caller.process.kill('SIGCONT');
    assert.equal(await caller.nextMessage(), 'done');
    await closed;
  });
});
