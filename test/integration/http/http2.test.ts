import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { type ClientHttp2Session, type ClientHttp2Stream, connect, constants, createServer, type Settings } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { describe, it, type TestContext } from 'node:test';
import { z } from 'zod';
import { hasFragileHttp2 } from '../../../src/http/http-gateway.ts';
import { HttpGateway, type HttpGatewayOptions } from '../../../src/http.ts';
import { defineService } from '../../../src/index.ts';
import { computeMethods, computeService } from '../../golden/codegen/generated/compute/index.ts';

describe('the listener of a gateway, at a server of node:http2', { timeout: 20_000 }, () => {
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
      it(`cancels ${what} when the client ${how}`, async (test) => {
        const { client, calls } = await start(test, { initialWindowSize });
        const call = get(client, path);
        const [signal] = await once(calls, 'call');
        if (path.startsWith('/watch')) await once(call, initialWindowSize === 0 ? 'response' : 'data');
        leave(call);
        await once(signal, 'abort');
      });
    }
  }

  for (const path of ['/run?taskId=large&data=', '/watch?topic=large']) {
    it(`lets requests wait while the client reads no answers, and serves them when it does: ${path}`, async (test) => {
      const { client, calls } = await start(test, { initialWindowSize: 0 });
      const unread = Array.from({ length: 9 }, () => get(client, path));
      await Promise.all(unread.map((request) => once(request, 'response')));
      await ping(client);
      const next = get(client, '/run?taskId=a&data=');
      const answered = once(next, 'response');
      for (let turn = 0; turn < 10; turn++) await ping(client);
      assert.equal(calls.count, 9);
      client.settings({ initialWindowSize: 1_000_000 });
      for (const request of unread) request.resume();
      await answered;
    });
  }

  it('keeps few tiny events for a client that does not read, and sends all when it does', async (test) => {
    const { client, calls, http } = await start(test, { initialWindowSize: 0 });
    const call = get(client, '/watch?topic=many');
    const [[, response]] = await Promise.all([once(http, 'request'), once(calls, 'call'), once(call, 'response')]);
    for (let turn = 0; turn < 20; turn++) await ping(client);
    assert.ok(response.writableLength < 5_000, `${response.writableLength} bytes wait`);
    client.settings({ initialWindowSize: 1_000_000 });
    assert.equal((await call.toArray()).join('').match(/"done"/g)?.length, 1_000);
  });

  it('holds only a share of the items that are ready for one connection, and serves other connections meanwhile', async (test) => {
    const { client, calls, http } = await start(test, { initialWindowSize: 0 }, { maxBufferedBytes: 128 * 1024 * 1024 });
    const other = connect(`http://127.0.0.1:${(http.address() as AddressInfo).port}`);
    test.after(() => other.destroy());
    const requests = [...new Array<ClientHttp2Session>(20).fill(client), other].map((session) => get(session, '/watch?topic=large-later'));
    const statuses = requests.map(async (request) => (await once(request, 'response').catch(() => [{}]))[0][':status']);
    while (calls.count < requests.length) await once(calls, 'call');
    calls.emit('go');
    assert.equal(await statuses.at(-1), 200);
    assert.ok((await Promise.all(statuses)).includes(429));
  });

  it('refuses large bodies while the open requests of the connection have too many, and serves small ones', async (test) => {
    const { client, calls } = await start(test);
    const post = (taskId: string, spaces: number): ClientHttp2Stream =>
      client
        .request({ ':path': '/run', ':method': 'POST', 'content-type': 'application/json' })
        .on('error', () => undefined)
        .end(JSON.stringify({ taskId, data: '' }) + ' '.repeat(spaces));
    const statusOf = async (spaces: number): Promise<number> => (await once(post('a', spaces).resume(), 'response'))[0][':status'];
    let last!: ClientHttp2Stream;
    for (let open = 0; open < 4; open++) {
      last = post('hang', 4_000_000);
      await once(calls, 'call');
    }
    assert.deepEqual([await statusOf(2_000_000), await statusOf(0)], [429, 200]);
    last.close(constants.NGHTTP2_CANCEL);
    assert.equal(await statusOf(2_000_000), 200);
  });

  it('counts the values of such bodies too', async (test) => {
    const { client, gateway } = await start(test);
    const service = defineService('Tiny', { run: { input: z.object({}) } });
    const waiting = new EventEmitter();
    gateway.route('/tiny', service.methods.run, () => new Promise(() => waiting.emit('call')));
    const post = (): ClientHttp2Stream =>
      client
        .request({ ':path': '/tiny', ':method': 'POST', 'content-type': 'application/json' })
        .on('error', () => undefined)
        .end(JSON.stringify({ junk: new Array(5_000).fill(0) }));
    const outcome = async (): Promise<unknown> => (await Promise.race([once(waiting, 'call'), once(post(), 'response')]))[0]?.[':status'];
    let open = 0;
    while (open < 200 && (await outcome()) === undefined) open++;
    assert.equal(open, 98);
  });

  it('drops the oldest stalled bodies of a connection to make room for new ones', async (test) => {
    const { client } = await start(test);
    const post = (): ClientHttp2Stream =>
      client.request({ ':path': '/run', ':method': 'POST', 'content-type': 'application/json' }).on('error', () => undefined);
    const body = (spaces: number): string => JSON.stringify({ taskId: 'a', data: '' }) + ' '.repeat(spaces);
    const statusOf = async (request: ClientHttp2Stream): Promise<number> => (await once(request.resume(), 'response'))[0][':status'];
    const stalled = Array.from({ length: 4 }, post);
    for (const request of stalled) await new Promise((resolve) => request.write(body(4_000_000), resolve));
    assert.equal(await statusOf(post().end(body(3_000_000))), 200);
    assert.equal(await statusOf((stalled[0] as ClientHttp2Stream).end()), 429);
  });

  for (const [method, path, length] of [
    ['GET', '/watch?topic=a'],
    ['POST', '/none'],
    ['POST', '/run', '9000000'],
  ])
    it(`reads a body that it does not need (${method} ${path})`, async (test) => {
      // The answer cannot leave, so the stream stays open.
      const { client } = await start(test, { initialWindowSize: 0 });
      const headers = { ':method': method, ':path': path, 'content-type': 'application/json', 'content-length': length };
      const request = client.request(headers, { endStream: false }).on('error', () => undefined);
      // That is more than its window.
      assert.equal(await new Promise((resolve) => request.write(Buffer.alloc(500_000), (error) => resolve(error ?? 'read'))), 'read');
    });

  it('converts small bodies that end together over several turns of the event loop', async (test) => {
    const { client, gateway } = await start(test);
    let turn = 0;
    const turns = new Set<number>();
    const input = z.object({}).refine(() => {
      turns.add(turn);
      setImmediate(() => turn++);
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2);
      return true;
    });
    gateway.route('/slow', defineService('Slow', { run: { input } }).methods.run);
    const post = (): ClientHttp2Stream => client.request({ ':path': '/slow', ':method': 'POST', 'content-type': 'application/json' });
    const requests = Array.from({ length: 16 }, post);
    await ping(client);
    await Promise.all(requests.map((request) => once(request.end('{}').resume(), 'response')));
    assert.ok(turns.size >= 4, `${turns.size} turns`);
  });

  it('warns once if the HTTP/2 server of this Node.js is known to crash', async (test) => {
    assert.deepEqual(
      ['20.20.2', '22.24.0', '24.14.1', '25.9.0', '26.9.0'].filter((version) => !hasFragileHttp2(version)),
      [],
    );
    assert.deepEqual(['24.24.0', '26.15.1', '27.0.0'].filter(hasFragileHttp2), []);
    const warnings: string[] = [];
    const { client, http } = await start(test, {}, { logger: { ...console, debug() {}, warn: (text) => void warnings.push(text) } });
    const other = connect(`http://127.0.0.1:${(http.address() as AddressInfo).port}`);
    test.after(() => other.destroy());
    for (const session of [client, other]) await once(get(session, '/run?taskId=a&data='), 'response');
    assert.equal(warnings.filter((text) => text.includes('can crash')).length, Number(hasFragileHttp2(process.versions.node)));
  });

  it('runs hundreds of long calls of one connection at once', async (test) => {
    const { client, calls } = await start(test);
    for (let i = 0; i < 300; i++) get(client, '/run?taskId=hang&data=');
    while (calls.count < 300) await once(calls, 'call');
  });

  it('makes no call for a client that left while a middleware waited', async (test) => {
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
      return { taskId, result, workerLabel: taskId === 'large' ? 'x'.repeat(2_000_000) : '' };
    },
    async *watch(topic, _since, { signal }) {
      note(signal);
      if (topic === 'many') return yield* Array.from({ length: 1_000 }, (_, done) => ({ done }));
      if (topic === 'large-later') await once(calls, 'go');
      yield { done: 0, note: 'x'.repeat(topic.startsWith('large') ? 2_000_000 : 1) };
      await once(signal, 'abort');
    },
    upload: () => ({ done: 0 }),
    async *chat() {},
    ping: () => undefined,
  });
  const gateway = new HttpGateway(service, options)
    .route('/run', { ...computeMethods.processTask, safe: true })
    .route('/watch', { ...computeMethods.watch, safe: true }, () => ({ timeoutMs: 0 }));
  // With the default, Node.js refuses requests before the gateway lets them wait.
  const http = createServer({ maxSessionMemory: 100 }, gateway.listener as never).listen(0, '127.0.0.1');
  await once(http, 'listening');
  const client = connect(`http://127.0.0.1:${(http.address() as AddressInfo).port}`, { settings });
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
