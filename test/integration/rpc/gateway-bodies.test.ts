import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { HttpGateway } from '../../../src/http.ts';
import { defineService, stream } from '../../../src/index.ts';
import { Deferred } from '../../../src/util/wait.ts';

describe('the bodies of running calls at a gateway', () => {
  const input = z.object({});
  const feed = defineService('Feed', { watch: { input, output: stream(z.null()) }, ping: { input } });

  for (const way of ['listener', 'fetch']) {
    it(`have a limit, and give their room back (${way})`, async (t) => {
      const done = new Deferred<void>();
      async function* watch(): AsyncGenerator<null> {
        yield null;
        await done.promise;
      }
      const gateway = new HttpGateway(feed.implement({ watch, ping: () => undefined }), { maxBufferedBytes: 67_108_864 });
      gateway.route('/watch', feed.methods.watch).route('/ping', feed.methods.ping);
      const http = createServer(gateway.listener).listen(0, '127.0.0.1');
      t.after(() => http.close().closeAllConnections());
      await once(http, 'listening');
      const post = (path: string, bytes: number): Promise<Response> => {
        const url = `http://127.0.0.1:${(http.address() as AddressInfo).port}${path}`;
        const request = new Request(url, { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{}'.padEnd(bytes) });
        return way === 'fetch' ? gateway.fetch(request) : fetch(request);
      };
      const streams: Response[] = [];
      for (let i = 0; i < 8; i++) streams.push(await post('/watch', 4_000_000));
      assert.deepEqual([(await post('/ping', 4_000_000)).status, (await post('/ping', 100)).status], [429, 204]);
      done.resolve();
      for (const response of streams) assert.match(await response.text(), /event: end/);
      for (let i = 0; i < 9; i++) assert.equal((await post('/ping', 4_000_000)).status, 204);
    });
  }
});
