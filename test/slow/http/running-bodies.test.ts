import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import * as http2 from 'node:http2';
import type { AddressInfo } from 'node:net';
import { describe, it } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { z } from 'zod';
import { Deferred } from '../../../src/base/util/wait.ts';
import { HttpGateway } from '../../../src/http.ts';
import { defineService, RpcError, stream } from '../../../src/index.ts';

describe('the bodies of running calls at a gateway', () => {
  const input = z.object({});
  const feed = defineService('Feed', { watch: { input, output: stream(z.null()) }, ping: { input } });

  for (const way of ['listener', 'fetch']) {
    it(`make further requests of their route wait until they end, but not those of another route (${way})`, async (t) => {
      const done = new Deferred<void>();
      async function* watch(): AsyncGenerator<null> {
        yield null;
        await done.promise;
      }
      const gateway = new HttpGateway(feed.implement({ watch, ping: () => undefined }), {
        maxBufferedBytes: 67_108_864,
      });
      gateway.route('/watch', feed.methods.watch).route('/ping', feed.methods.ping);
      const http = createServer(gateway.listener).listen(0, '127.0.0.1');
      t.after(() => http.close().closeAllConnections());
      await once(http, 'listening');
      const post = (path: string, bytes: number): Promise<Response> => {
        const url = `http://127.0.0.1:${(http.address() as AddressInfo).port}${path}`;
        const request = new Request(url, {
          method: 'POST',
          headers: { 'content-type': 'application/json' },
          body: '{}'.padEnd(bytes),
        });
        return way === 'fetch' ? gateway.fetch(request) : fetch(request);
      };
      const streams: Response[] = [];
      for (let i = 0; i < 9; i++) streams.push(await post('/watch', 4_000_000));
      const waiting = post('/watch', 4_000_000);
      assert.equal((await post('/ping', 4_000_000)).status, 204);
      assert.equal(await Promise.race([waiting, setTimeout(300, 'waits')]), 'waits');
      done.resolve();
      for (const response of streams) assert.match(await response.text(), /event: end/);
      assert.match(await (await waiting).text(), /event: end/);
      for (let i = 0; i < 9; i++) assert.equal((await post('/ping', 4_000_000)).status, 204);
    });
  }

  it('do not count once they are answered, also if the client reads nothing', async (t) => {
    const gateway = new HttpGateway(feed.implement({ async *watch() {}, ping: () => undefined }), {
      maxBufferedBytes: 67_108_864,
    });
    gateway.route('/ping', feed.methods.ping, () =>
      Promise.reject(new RpcError('INVALID_ARGUMENT', 'An error has a body')),
    );
    const server = http2.createServer(gateway.listener as never).listen(0, '127.0.0.1');
    await once(server, 'listening');
    t.after(() => server.close());
    for (let i = 0; i < 10; i++) {
      const session = http2.connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`, {
        settings: { initialWindowSize: 0 },
      });
      t.after(() => session.destroy());
      const request = session.request({ ':path': '/ping', ':method': 'POST', 'content-type': 'application/json' });
      const [headers] = await once(request.end('{}'.padEnd(4_000_000)), 'response');
      assert.equal(headers[':status'], 400);
    }
  });
});
