import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { connect as connectTcp, createServer } from 'node:net';
import { describe, it } from 'node:test';
import { connect } from 'node:tls';
import { joinCluster } from '../../../src/cluster.ts';
import { seededRandom } from '../../../src/testing/fake-clock.ts';
import { autoTransport } from '../../../src/transports/auto/auto-transport.ts';
import { isMachineUp } from '../../../src/transports/machine-probe.ts';
import { quicTransport } from '../../../src/transports/quic/quic-transport.ts';
import { tlsTransport } from '../../../src/transports/tls/tls-transport.ts';
import { MAX_WATCH_CONNECTIONS, WATCH_ALPN, WatchConnections } from '../../../src/transports/tls/watch-connection.ts';
import { createTestCertificates } from '../../support/test-certificates.ts';
import { NEEDS_QUIC } from '../../support/transport-by-name.ts';
import { startUdpProxy } from '../../support/udp-proxy.ts';

const { authority, node, stranger } = await createTestCertificates();
const identity = { ...node, ca: authority.cert };
const portOf = (address) => Number(address.split(':')[1]);
const closed = (socket) => new Promise((resolve) => socket.on('close', resolve));

async function listen(t, options = {}) {
  const onConnection = () => assert.fail('A watch connection has reached the server');
  const listener = await tlsTransport().listen({
    address: '127.0.0.1:0',
    alpn: 'test/1',
    clientAuth: 'request',
    onConnection,
    ...identity,
    ...options,
  });
  t.after(() => listener.close());
  return listener;
}

function dial(port, own = node) {
  const options = { host: '127.0.0.1', port, servername: 'localhost', ca: authority.cert, ALPNProtocols: [WATCH_ALPN] };
  return connect({ ...options, ...own }).on('error', () => {});
}

function isGreeted(socket) {
  return new Promise((resolve) => socket.on('data', () => resolve(true)).on('close', () => resolve(false)));
}

/** Opens a watch connection, and resolves with its socket after the greeting. */
function watch(port, onEnd) {
  return new Promise((resolve) => {
    new WatchConnections().open(() => {
      const socket = dial(port).once('data', () => resolve(socket.ref()));
      return socket;
    }, onEnd);
  });
}

describe('a watch connection', () => {
  it('reports that the server has closed it', async (t) => {
    const [listener, onEnd] = [await listen(t), t.mock.fn()];
    await Promise.all([closed(await watch(portOf(listener.address), onEnd)), listener.close()]);
    assert.equal(onEnd.mock.callCount(), 1);
  });

  it('reports nothing if it passes through a proxy', async (t) => {
    const [listener, onEnd] = [await listen(t), t.mock.fn()];
    const proxy = createServer((near) => {
      const far = connectTcp(portOf(listener.address), '127.0.0.1').on('error', () => {});
      near
        .on('error', () => {})
        .pipe(far)
        .pipe(near);
    });
    await once(proxy.listen(0, '127.0.0.1'), 'listening');
    t.after(() => proxy.close());
    await Promise.all([closed(await watch(proxy.address().port, onEnd)), listener.close()]);
    assert.equal(onEnd.mock.callCount(), 0);
  });

  it('reports nothing if it is reset', async (t) => {
    const [listener, onEnd] = [await listen(t), t.mock.fn()];
    const socket = await watch(portOf(listener.address), onEnd);
    await closed(socket.destroy(Object.assign(new Error('reset'), { code: 'ECONNRESET' })));
    assert.equal(onEnd.mock.callCount(), 0);
  });

  it('is refused without a trusted certificate', async (t) => {
    const port = portOf((await listen(t)).address);
    assert.deepEqual(await Promise.all([{}, stranger, node].map((own) => isGreeted(dial(port, own)))), [
      false,
      false,
      true,
    ]);
  });

  it('is refused on a shared port', async (t) => {
    const listener = Object.assign(await listen(t), { isShared: true });
    assert.equal(await isGreeted(dial(portOf(listener.address))), false);
  });

  it('is closed if the client sends data', async (t) => {
    const socket = dial(portOf((await listen(t)).address));
    assert.equal(await isGreeted(socket), true);
    socket.write('x');
    await closed(socket);
  });

  it('is refused above the limit, while the server still accepts calls', async (t) => {
    const events = new EventEmitter();
    const { address } = await listen(t, { maxConnections: 1, onConnection: () => events.emit('accepted') });
    let count = 0;
    while (count <= MAX_WATCH_CONNECTIONS && (await isGreeted(dial(portOf(address))))) count++;
    assert.equal(count, MAX_WATCH_CONNECTIONS);
    const [, connection] = await Promise.all([
      once(events, 'accepted'),
      tlsTransport().connect(address, { alpn: 'test/1', ...identity }),
    ]);
    connection.close(0, 'done');
  });
});

describe("a node's QUIC connection to a worker", NEEDS_QUIC, () => {
  const tuning = { livenessTimeoutMs: 600_000, idleTimeoutMs: 900_000 };

  /** A worker with a running call. Its datagrams pass a proxy, which can drop them without an ICMP report. */
  async function start(t) {
    const [quic, tls, events] = [quicTransport(), tlsTransport(), new EventEmitter()];
    let [tlsListener, hint] = [];
    const transport = autoTransport({
      tls: { ...tls, listen: async (options) => (tlsListener = await tls.listen(options)) },
    });
    const worker = await joinCluster({ identity, tags: { role: 'worker' }, server: { transport } });
    worker.server
      .registerRaw('Job.echo', (bytes) => bytes)
      .registerRaw('Job.wait', async (bytes) => {
        events.emit('running');
        await once(events, 'finish');
        return bytes;
      });
    const { address } = worker.server;
    const proxy = await startUdpProxy(portOf(address), seededRandom(1), { delayMs: 50 });
    const callerTransport = autoTransport({
      headStartMs: 60_000,
      quic: { ...quic, connect: (_, ...rest) => quic.connect(proxy.address, ...rest) },
      tls: {
        ...tls,
        watchProcess: (_, options, onEnd) => {
          hint = onEnd;
          return tls.watchProcess(address, options, onEnd);
        },
      },
    });
    const workers = { waitForWorkerMs: 0, connection: { connectTimeoutMs: 600_000 } };
    const caller = await joinCluster({
      identity,
      seeds: [address],
      server: { transport: callerTransport, tuning },
      workers,
    });
    t.after(async () => {
      events.emit('finish');
      proxy.setBlocked(false);
      await Promise.all([caller, worker].map((each) => each.close({ graceMs: 0 })));
      await proxy.close();
    });
    const call = (method) =>
      caller.workers.callWorker(method, Buffer.from('done'), undefined, { timeoutMs: 0 }).then(
        (bytes) => Buffer.from(bytes).toString(),
        ({ code, notTaken }) => ({ code, notTaken }),
      );
    const running = call('Job.wait');
    await once(events, 'running');
    /** Resolves when no datagram is on its way any more. */
    const silence = () => {
      proxy.setBlocked(true);
      return new Promise((resolve) => setTimeout(resolve, 200)).then(() => new Promise(setImmediate));
    };
    return { call, running, events, hint, silence, tlsListener };
  }

  it('ends when the watch connection does, if the worker is silent', async (t) => {
    const { open } = WatchConnections.prototype;
    const greeting = new Promise((resolve) => {
      t.mock.method(WatchConnections.prototype, 'open', function (connectSocket, onEnd) {
        return open.call(this, () => connectSocket().once('data', resolve), onEnd);
      });
    });
    const { running, silence, tlsListener } = await start(t);
    await greeting;
    await silence();
    await tlsListener.close();
    assert.deepEqual(await running, { code: 'UNAVAILABLE', notTaken: false });
  });

  it('carries no new call after that hint, and the call does not wait for a new connection', async (t) => {
    const { call, hint, silence } = await start(t);
    await silence();
    hint();
    assert.deepEqual(await call('Job.echo'), { code: 'UNAVAILABLE', notTaken: true });
  });

  it('keeps its calls after that hint if the worker responds', async (t) => {
    const { call, running, events, hint } = await start(t);
    hint();
    assert.equal(await call('Job.echo'), 'done');
    events.emit('finish');
    assert.equal(await running, 'done');
  });
});

describe('the probe of a machine', () => {
  it('takes an accepted connection and a refused one as signs of life', async (t) => {
    const listener = await listen(t);
    assert.equal(await isMachineUp(listener.address, 60_000), true);
    await listener.close();
    assert.equal(await isMachineUp(listener.address, 60_000), true);
  });

  it('reads the response even if this process was blocked beyond the timeout', async (t) => {
    const { address } = await listen(t);
    await new Promise(setImmediate);
    const isUp = isMachineUp(address, 1);
    process.nextTick(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100));
    assert.equal(await isUp, true);
  });
});
