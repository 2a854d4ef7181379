import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect,
  constants,
  createServer,
  type Settings,
} from 'node:http2';
import type { AddressInfo } from 'node:net';
import { describe, it, type TestContext } from 'node:test';
import { hasFragileHttp2 } from '../../../src/gateways/http/http-gateway.ts';
import { HttpGateway, type HttpGatewayOptions } from '../../../src/http.ts';
import { computeMethods, computeService } from '../../golden/codegen/generated/compute/index.ts';

describe('the listener of a gateway, at a server of node:http2', () => {
  for (const [what, path, initialWindowSize] of [
    ['a call', '/run?taskId=hang&data=', 65_535],
    ['a stream', '/watch?topic=a', 65_535],
    ['an unread stream', '/watch?topic=a', 0],
  ] as const) {
    for (const [how, leave] of Object.entries<(call: ClientHttp2Stream) => void>({
      'cancels its request': (call) => call.close(constants.NGHTTP2_CANCEL),
      'closes its request without an error': (call) => call.close(),
      disconnects: (call) => call.session?.destroy(),
    })) {
      it(`cancels ${what} when the client ${how}`, { timeout: 20_000 }, async (test) => {
        const { client, calls } = await start(test, { initialWindowSize });
        const call = get(client, path);
        const [signal] = await once(calls, 'call');
        if (path.startsWith('/watch')) await once(call, initialWindowSize === 0 ? 'response' : 'data');
        leave(call);
        await once(signal, 'abort');
      });
    }
  }

  it('keeps few events for a client that does not read, and sends all when it does', {
    timeout: 20_000,
  }, async (test) => {
    const { client, calls, http } = await start(test, { initialWindowSize: 0 });
    const call = get(client, '/watch?topic=many');
    const [[, response]] = await Promise.all([once(http, 'request'), once(calls, 'call'), once(call, 'response')]);
    for (let round = 0; round < 50; round++) await ping(client);
    assert.ok(response.writableLength < 70_000, `${response.writableLength} bytes wait`);
    client.settings({ initialWindowSize: 1_000_000 });
    assert.equal((await call.toArray()).join('').match(/"done"/g)?.length, 10_000);
  });

  it('serves more large bodies of one connection than fit into maxBufferedBytes', async (test) => {
    const { client } = await start(test, {}, { maxBufferedBytes: 2 ** 26 });
    const body = Buffer.from(JSON.stringify({ taskId: 'a', data: '' }).padEnd(3_000_000));
    const post = async (): Promise<number> => {
      const request = client.request({ ':path': '/run', ':method': 'POST', 'content-type': 'application/json' });
      return (await once(request.end(body).resume(), 'response'))[0][':status'];
    };
    assert.deepEqual(await Promise.all(Array.from({ length: 30 }, post)), new Array(30).fill(200));
  });

  for (const [method, path, length] of [
    ['GET', '/watch?topic=a'],
    ['POST', '/none'],
    ['POST', '/run', '9000000'],
  ])
    it(`reads a body that it does not need (${method} ${path})`, { timeout: 20_000 }, async (test) => {
      // The answer cannot leave, so the stream stays open.
      const { client } = await start(test, { initialWindowSize: 0 });
      const headers = {
        ':method': method,
        ':path': path,
        'content-type': 'application/json',
        'content-length': length,
      };
      const request = client.request(headers, { endStream: false }).on('error', () => undefined);
      // That is more than its window.
      assert.equal(
        await new Promise((resolve) => request.write(Buffer.alloc(500_000), (error) => resolve(error ?? 'read'))),
        'read',
      );
    });

  it('warns once if the HTTP/2 server of this Node.js is known to crash', { timeout: 20_000 }, async (test) => {
    assert.deepEqual(
      ['20.20.2', '22.24.0', '24.14.1', '25.9.0', '26.9.0'].filter((version) => !hasFragileHttp2(version)),
      [],
    );
    assert.deepEqual(['24.24.0', '26.15.1', '27.0.0'].filter(hasFragileHttp2), []);
    const warnings: string[] = [];
    const { client, http } = await start(
      test,
      {},
      { logger: { ...console, debug() {}, warn: (text) => void warnings.push(text) } },
    );
    const other = connect(`http://127.0.0.1:${(http.address() as AddressInfo).port}`);
    test.after(() => other.destroy());
    for (const session of [client, other]) await once(get(session, '/run?taskId=a&data='), 'response');
    assert.equal(
      warnings.filter((text) => text.includes('can crash')).length,
      Number(hasFragileHttp2(process.versions.node)),
    );
  });

  it('runs hundreds of long calls of one connection at once', async (test) => {
    const { client, calls } = await start(test);
    const requests = Array.from({ length: 300 }, () => get(client, '/run?taskId=hang&data=').resume());
    const firstEnd = new Promise((resolve) => {
      for (const request of requests) request.once('close', () => resolve('a request has ended'));
    });
    const allRunning = new Promise((resolve) => calls.on('call', () => calls.count === 300 && resolve('all run')));
    assert.equal(await Promise.race([allRunning, firstEnd]), 'all run');
  });

  it('makes no call for a client that left while a middleware waited', { timeout: 20_000 }, async (test) => {
    const { client, calls, http, gateway } = await start(test);
    const call = get(client, '/none');
    http.removeAllListeners('request').on('request', () => undefined);
    const [request, response] = await once(http, 'request');
    call.close(constants.NGHTTP2_CANCEL);
    await once(response, 'close');
    gateway.listener(Object.assign(request, { url: '/run?taskId=a&data=' }), response);
    for (let turn = 0; turn < 10; turn++) await ping(client);
    assert.equal(calls.count, 0);
  });
});

async function start(test: TestContext, settings: Settings = {}, options: HttpGatewayOptions = {}) {
  const calls = Object.assign(new EventEmitter().setMaxListeners(0), { count: 0 });
  const note = (signal: AbortSignal): void => {
    calls.count++;
    calls.emit('call', signal);
  };
  const service = computeService({
    async processTask(taskId, result, { signal }) {
      note(signal);
      if (taskId === 'hang') await once(signal, 'abort');
      return { taskId, result, workerLabel: '' };
    },
    async *watch(topic, _since, { signal }) {
      note(signal);
      if (topic === 'many') return yield* Array.from({ length: 10_000 }, (_, done) => ({ done }));
      yield { done: 0, note: 'x' };
      await once(signal, 'abort');
    },
    upload: () => ({ done: 0 }),
    async *chat() {},
    ping: () => undefined,
  });
  const gateway = new HttpGateway(service, options)
    .route('/run', { ...computeMethods.processTask, safe: true })
    .route('/watch', { ...computeMethods.watch, safe: true }, () => ({ timeoutMs: 0 }));
  const http = createServer(gateway.listener as never).listen(0, '127.0.0.1');
  await once(http, 'listening');
  const client = connect(`http://127.0.0.1:${(http.address() as AddressInfo).port}`, {
    settings,
    maxSessionMemory: 1_000,
  });
  test.after(() => {
    client.destroy();
    http.close();
  });
  await once(client, 'localSettings');
  return { client, calls, http, gateway };
}

function get(client: ClientHttp2Session, path: string): ClientHttp2Stream {
  return client.request({ ':path': path }).on('error', () => undefined);
}

function ping(client: ClientHttp2Session): Promise<unknown> {
  return new Promise((resolve) => client.ping(resolve));
}
