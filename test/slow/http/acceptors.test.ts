// Needs its own process: it replaces a method of node:net, and counts event-loop iterations.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { connect, Server } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { describe, it } from 'node:test';
import { setImmediate as nextIteration } from 'node:timers/promises';
import { readOpenFiles } from '../../../src/base/system/open-files.ts';
import { Acceptors } from '../../../src/gateways/http/acceptors.ts';
import { Drain } from '../../../src/gateways/http/drain.ts';
import { HttpGateway } from '../../../src/http.ts';
import { defineService } from '../../../src/index.ts';
import { startGateway } from '../../../src/models.ts';
import { resolveRuntime } from '../../../src/rpc/runtime/runtime.ts';
import { startScenario } from '../../support/child-scenario.ts';
import { countDescriptors, findListeningSocket } from '../../support/listening-socket.ts';
import { HAS_QUIC } from '../../support/transport-by-name.ts';

const NEEDS_ACCEPTORS = { skip: !(process.platform === 'linux' && HAS_QUIC) && 'needs the native module on Linux' };
const REQUEST = 'GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n';

function createRuntime(limit = 16_384, count = 0) {
  const log = [];
  const record = (level) => (message, fields) => log.push(`${level}: ${message}: ${fields.reason}`);
  const logger = Object.fromEntries(['debug', 'info', 'warn', 'error'].map((level) => [level, record(level)]));
  return { log, runtime: { ...resolveRuntime({ logger }), readOpenFiles: () => ({ count, limit }) } };
}

async function start(t, { limit, count, listener = (_request, response) => response.end('served') } = {}) {
  const { log, runtime } = createRuntime(limit, count);
  const drain = new Drain(runtime);
  t.after(() => drain.close(0));
  return { log, drain, address: await drain.listen('127.0.0.1:0', listener) };
}

/** Connects clients, and blocks the event loop until all of them wait in the kernel's queue. */
async function queueClients(t, address, count) {
  const sockets = Array.from({ length: count }, () => connect(Number(address.split(':')[1]), '127.0.0.1'));
  t.after(() => {
    for (const socket of sockets) socket.destroy();
  });
  // Node.js connects in the next tick, which comes before the server can accept.
  await new Promise((resolve) => process.nextTick(resolve));
  for (let waits = 0; waits < 500 && findListeningSocket(address).queuedClients < count; waits++)
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
  assert.equal(findListeningSocket(address).queuedClients, count);
  return sockets;
}

const ask = (socket) => text(socket.on('connect', () => socket.write(REQUEST)));

describe("the acceptors of a gateway's HTTP server", NEEDS_ACCEPTORS, () => {
  it('accept 16 waiting clients in each event-loop iteration, and log nothing', async (t) => {
    const { address, log } = await start(t);
    await nextIteration();
    const responses = (await queueClients(t, address, 160)).map(ask);
    let iterations = 0;
    for (; findListeningSocket(address).queuedClients > 0; iterations++) await nextIteration();
    assert.ok(iterations <= 10, `Accepting took ${iterations} iterations`);
    for (const response of await Promise.all(responses)) assert.match(response, /served$/);
    assert.deepEqual(log, []);
  });

  it('start in HttpGateway and in the LLM gateway', async (t) => {
    if (readOpenFiles().limit < 16_384) return t.skip('needs a limit of 16,384 open files');
    await using gateway = new HttpGateway(defineService('Empty', {}).implement({}));
    assert.equal(countDescriptors(await gateway.listen('127.0.0.1:0')), 16);
    const servers = [`http://${(await start(t)).address}`];
    const logger = createRuntime().runtime.logger;
    await using models = await startGateway({ servers, http: '127.0.0.1:0', logger, closeOnSignal: false });
    assert.equal(countDescriptors(new URL(models.url).host), 16);
  });

  it('let more clients wait than the default backlog of Node.js would', async (t) => {
    if (Number(readFileSync('/proc/sys/net/core/somaxconn', 'latin1')) < 600) return t.skip('somaxconn is too low');
    const { address } = await start(t);
    const responses = await Promise.all((await queueClients(t, address, 600)).map(ask));
    assert.equal(responses.filter((response) => response.endsWith('served')).length, 600);
  });

  it('keep the port exclusive, even against SO_REUSEPORT', async (t) => {
    const { address } = await start(t);
    await assert.rejects(new Drain(createRuntime().runtime).listen(address), { code: 'ALREADY_EXISTS' });
    const other = new Server().listen({ host: '127.0.0.1', port: Number(address.split(':')[1]), reusePort: true });
    t.after(() => other.close());
    await assert.rejects(once(other, 'listening'), { code: 'EADDRINUSE' });
  });

  it('give every connection the TCP options that node:http gives its own', async (t) => {
    const seen = new Set();
    const listener = ({ socket }, response) => {
      // Node.js has no getters for these options, but remembers them under symbols.
      const symbols = Object.getOwnPropertySymbols(socket).filter((key) => /NoDelay|KeepAlive/.test(key.description));
      seen.add(String([socket.allowHalfOpen, socket.readableHighWaterMark, ...symbols.map((key) => socket[key])]));
      response.end();
    };
    const plain = createServer(listener).listen(0, '127.0.0.1');
    t.after(() => plain.close());
    await once(plain, 'listening');
    await ask(connect(plain.address().port, '127.0.0.1'));
    const { address } = await start(t, { listener });
    await Promise.all((await queueClients(t, address, 32)).map(ask));
    assert.equal(seen.size, 1, [...seen].join(' differs from '));
  });

  it('are not inherited by a child process', async (t) => {
    const { address } = await start(t);
    assert.equal(countDescriptors(address), 16);
    const inherited = execFileSync('ls', ['-l', '/proc/self/fd'], { encoding: 'utf8' });
    assert.ok(!inherited.includes(findListeningSocket(address).name), inherited);
  });

  it('log a failure to accept, instead of crashing the process', async (t) => {
    const listen = t.mock.method(Server.prototype, 'listen');
    const { log } = await start(t);
    listen.mock.calls.at(-1).this.emit('error', new Error('accept EMFILE'));
    assert.deepEqual(log, ['warn: could not accept an HTTP connection: accept EMFILE']);
  });

  // The HTTP server itself accepts at most one of the clients, so in one of these orders the last
  // request belongs to an acceptor.
  for (const order of ['oldest', 'newest']) {
    it(`delay a shutdown until their clients have finished half-sent requests, ${order} first`, async (t) => {
      const { address, drain } = await start(t);
      const sockets = await queueClients(t, address, 8);
      await Promise.all(sockets.map((socket) => new Promise((resolve) => socket.write(REQUEST.slice(0, 9), resolve))));
      // The response to a later client shows that the server has read those bytes.
      await ask(connect(Number(address.split(':')[1]), '127.0.0.1'));
      const closed = drain.close(60_000);
      assert.equal(findListeningSocket(address), undefined);
      for (const socket of order === 'oldest' ? sockets : sockets.toReversed()) {
        socket.write(REQUEST.slice(9));
        assert.match(await text(socket), /served$/);
      }
      await closed;
    });
  }

  it('free the port when the gateway is closed at any step of its start', async (t) => {
    const listen = t.mock.method(Server.prototype, 'listen');
    for (let steps = 0, hasStarted = false; !hasStarted; steps++) {
      const { log, runtime } = createRuntime();
      const drain = new Drain(runtime);
      listen.mock.resetCalls();
      const started = drain.listen('127.0.0.1:0').then(() => (hasStarted = true));
      const httpServer = listen.mock.calls[0].this;
      await once(httpServer, 'listening');
      const address = `127.0.0.1:${httpServer.address().port}`;
      // Loading node:cluster takes only microtasks in some versions of Node.js, and iterations in others.
      for (let step = 0; step < steps; step++) await (step < 100 ? undefined : nextIteration());
      const hadStarted = hasStarted;
      await Promise.all([drain.close(0), started.catch((error) => assert.equal(error.code, 'CANCELLED'))]);
      assert.equal(findListeningSocket(address), undefined, `The port is in use after a close at step ${steps}`);
      assert.deepEqual(
        log.filter((line) => !line.startsWith('debug')),
        [],
      );
      hasStarted = hadStarted;
    }
  });
});

describe("a gateway's HTTP server without acceptors", NEEDS_ACCEPTORS, () => {
  async function assertServesAlone(input, { reason, descriptors = 1, within }) {
    const child = startScenario('acceptors-process.ts', input, { within });
    const { log, ...result } = await child.nextMessage(60_000);
    assert.deepEqual(result, { response: 'served', descriptors });
    assert.equal(log.length, 1, String(log));
    assert.match(log[0], new RegExp(`^debug: .*${reason}`));
    assert.equal((await child.exit()).code, 0);
  }

  it('serves clients with a limit just below 16,384 open files', async (t) => {
    const { address, log } = await start(t, { limit: 16_383 });
    assert.equal(await (await fetch(`http://${address}`)).text(), 'served');
    assert.equal(countDescriptors(address), 1);
    assert.match(String(log), /^debug: .*must be at least 16384, but is 16383$/);
  });

  it('takes no further descriptor in a process that has few files left', async (t) => {
    const { address, log } = await start(t, { count: 16_376 });
    assert.equal(countDescriptors(address), 1);
    assert.match(String(log), /^debug: .*16376 of 16384 open files are in use$/);
  });

  it('serves clients under ulimit -n 1024', () =>
    assertServesAlone(
      { hasRealFileLimit: true },
      { reason: 'but is 1024', within: ['sh', '-c', 'ulimit -n 1024 && exec "$@"', 'sh'] },
    ));

  it('serves clients without the native module', () =>
    assertServesAlone({ engine: '/no/such/file.node' }, { reason: 'QUIC' }));

  it('serves clients with a native module that cannot duplicate sockets, as on macOS', async (t) => {
    const folder = mkdtempSync(join(tmpdir(), 'rpcnet-acceptors-'));
    t.after(() => rmSync(folder, { recursive: true }));
    writeFileSync(join(folder, 'engine.cjs'), 'module.exports = { QuicEngine: class {}, QuicIdentity: class {} };');
    await assertServesAlone({ engine: join(folder, 'engine.cjs') }, { reason: 'cannot duplicate sockets' });
  });

  it('serves clients in a worker of node:cluster that shares the socket', () =>
    assertServesAlone({ schedulingPolicy: 'SCHED_NONE' }, { reason: 'node:cluster' }));

  it('serves clients in a worker of node:cluster that gets them from the primary process', () =>
    assertServesAlone({ schedulingPolicy: 'SCHED_RR' }, { reason: 'node:cluster', descriptors: 0 }));

  it('logs only at the level debug if Node.js does not reveal the descriptor', async () => {
    for (const httpServer of [{}, { _handle: {} }, { _handle: { fd: '3' } }]) {
      const { log, runtime } = createRuntime();
      await new Acceptors(runtime).addTo(httpServer);
      assert.match(String(log), /^debug: [^,]*no file descriptor for the server$/);
    }
  });
});
