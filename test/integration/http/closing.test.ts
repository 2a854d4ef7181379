import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { connect as connectHttp2, createServer as createHttp2Server } from 'node:http2';
import { type AddressInfo, connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { Deferred } from '../../../src/base/util/wait.ts';
import { HttpGateway } from '../../../src/http.ts';
import { defineService, stream } from '../../../src/index.ts';

const news = defineService('News', {
  last: { output: z.string(), safe: true },
  watch: { output: stream(z.string()), safe: true },
});
const logger = { debug() {}, info() {}, warn() {}, error() {} };

function start(): { readonly gateway: HttpGateway; readonly called: Promise<void> } {
  const called = new Deferred<void>();
  const service = news.implement({
    async last({ closing }) {
      called.resolve();
      await once(closing, 'abort');
      return 'goodbye';
    },
    async *watch({ signal }) {
      yield 'first';
      await once(signal, 'abort');
    },
  });
  const gateway = new HttpGateway(service, { logger })
    .route('/last', news.methods.last)
    .route('/watch', news.methods.watch);
  return { gateway, called: called.promise };
}

describe('a gateway that closes', () => {
  it('finishes a request, waits for no spare connection, and frees its port', { timeout: 20_000 }, async () => {
    const { gateway, called } = start();
    const address = await gateway.listen('127.0.0.1:0');
    await assert.rejects(start().gateway.listen(address), { code: 'ALREADY_EXISTS' });
    const spare = connect(Number(address.split(':')[1]), '127.0.0.1').resume();
    await once(spare, 'connect');
    const response = fetch(`http://${address}/last`);
    await called;
    await Promise.all([gateway.close({ graceMs: 60_000 }), once(spare, 'close')]);
    assert.deepEqual([await (await response).json(), (await response).headers.get('connection')], ['goodbye', 'close']);
    await using next = start().gateway;
    assert.equal(await next.listen(address), address);
  });

  it('listens on no wrong address, and not afterwards', { timeout: 20_000 }, async () => {
    const { gateway } = start();
    await assert.rejects(gateway.listen(8080 as never), /Expected address to be host:port/);
    await gateway.close();
    await assert.rejects(gateway.listen('127.0.0.1:0'), { code: 'CANCELLED' });
  });

  it("ends a stream with an event, and lets the application's own server close", { timeout: 20_000 }, async () => {
    const { gateway } = start();
    const http = createServer({ keepAliveTimeout: 60_000 }, gateway.listener);
    await once(http.listen(0, '127.0.0.1'), 'listening');
    const socket = connect((http.address() as AddressInfo).port, '127.0.0.1');
    socket.write('GET /watch HTTP/1.1\r\nHost: gateway\r\n\r\n');
    await once(socket, 'readable');
    const [received] = await Promise.all([text(socket), once(http.close(), 'close'), gateway.close({ graceMs: 10 })]);
    assert.match(received, /event: error\nretry: 3000\n.*\n\n\r\n0\r\n\r\n$/);
  });

  it('ends a stream with an event over HTTP/2', { timeout: 20_000 }, async () => {
    const { gateway } = start();
    const http = createHttp2Server(gateway.listener as never);
    await once(http.listen(0, '127.0.0.1'), 'listening');
    const session = connectHttp2(`http://127.0.0.1:${(http.address() as AddressInfo).port}`);
    const request = session.request({ ':path': '/watch' });
    await once(request, 'response');
    const [received] = await Promise.all([text(request), gateway.close({ graceMs: 0 })]);
    session.close();
    http.close();
    assert.match(received, /event: error\nretry: 3000\n/);
  });
});
