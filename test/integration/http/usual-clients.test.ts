import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type IncomingMessage, request } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer, text } from 'node:stream/consumers';
import { after, describe, it } from 'node:test';
import { runInNewContext } from 'node:vm';
import { gzipSync } from 'node:zlib';
import { z } from 'zod';
import { HttpGateway } from '../../../src/http.ts';
import { defineService, RpcError, stream } from '../../../src/index.ts';

const shop = defineService('Shop', {
  find: { input: z.object({ customer: z.string().optional() }), output: z.string(), safe: true },
  watch: { input: z.object({ code: z.string().optional() }), output: stream(z.string()), safe: true },
});
const service = shop.implement({
  find: ({ customer }) => customer ?? 'everybody',
  async *watch({ code }, { signal }) {
    if (code) throw new RpcError(code as 'UNAVAILABLE', 'As planned');
    yield String(await once(signal, 'abort'));
  },
});
const log: string[] = [];
const note = (_: string, fields?: object) => void log.push(JSON.stringify(fields));
const gateway = new HttpGateway(service, {
  maxBodyBytes: 1_000,
  logger: { debug: note, info: note, warn: note, error: note },
})
  .route('/größe', shop.methods.find)
  .route('/watch', shop.methods.watch)
  .openapi('/openapi.json', { openapi: '3.1.0', paths: {}, components: { schemas: {} } });
const http = createServer(async (incoming, response) => {
  const kept = incoming.headers['x-read-as'];
  if (kept)
    Object.assign(incoming, {
      [kept === 'lost' ? 'elsewhere' : 'body']: await (kept === 'text' ? text : buffer)(incoming),
    });
  if (kept === 'realm') runInNewContext('incoming.body = Uint8Array.from(incoming.body)', { incoming });
  gateway.listener(incoming, response);
});
await once(http.listen(0, '127.0.0.1'), 'listening');
const { port } = http.address() as AddressInfo;
after(() => http.close().closeAllConnections());

const FIND = encodeURI('/größe');
const ADA = '{"customer":"Ada"}';
const ask = (method: string, path: string, { body, ...headers }: Record<string, string | Buffer> = {}) =>
  new Promise<IncomingMessage>((resolve) => {
    request(
      {
        host: '127.0.0.1',
        port,
        method,
        path,
        agent: false,
        headers: { 'content-type': 'application/json', ...headers },
      },
      resolve,
    ).end(body);
  });
const outcome = async (asked: Promise<IncomingMessage>) => `${(await asked).statusCode} ${await text(await asked)}`;

describe('a gateway', () => {
  it('reads a body as clients and middleware leave it', async () => {
    for (const parts of [
      { body: `\uFEFF${ADA}` },
      { body: gzipSync(ADA), 'content-encoding': 'gzip' },
      { body: ADA, 'x-read-as': 'bytes' },
      { body: ADA, 'x-read-as': 'realm' },
      { body: ADA, 'x-read-as': 'text' },
    ])
      assert.equal(await outcome(ask('POST', FIND, parts as never)), '200 "Ada"');
  });

  it('says why it cannot', async () => {
    assert.match(
      await outcome(ask('POST', FIND, { body: gzipSync(' '.repeat(2_000)), 'content-encoding': 'gzip' })),
      /^413/,
    );
    assert.match(await outcome(ask('POST', FIND, { body: ADA, 'content-encoding': 'gzip' })), /^400 .*not gzip/);
    assert.match(await outcome(ask('POST', FIND, { body: ADA, 'content-encoding': 'br' })), /^415 .*got br/);
    assert.match(await outcome(ask('POST', FIND, { body: ADA, 'x-read-as': 'lost' })), /^500/);
    assert.match(log.join(), /put it into request.body/);
  });

  it('keeps to the specification of HTTP', async () => {
    const head = await ask('HEAD', FIND);
    assert.deepEqual(
      [head.statusCode, head.headers['content-length'], head.headers['x-content-type-options']],
      [200, '11', 'nosniff'],
    );
    assert.equal((await ask('HEAD', '/watch')).headers['content-type'], 'text/event-stream');
    assert.equal(await outcome(ask('GET', `http://127.0.0.1:${port}${FIND}?customer=Ada`)), '200 "Ada"');
    assert.equal((await ask('GET', '/watch?code=UNAUTHENTICATED')).headers['www-authenticate'], 'Bearer');
    assert.equal((await ask('DELETE', '/openapi.json')).statusCode, 405);
    assert.equal((await ask('DELETE', FIND)).headers.allow, 'GET, HEAD, POST');
  });

  it('opens a quiet subscription, and lets an EventSource come back after an error that may pass', async () => {
    const source = { accept: 'text/event-stream' };
    assert.equal((await ask('GET', '/watch', source)).statusCode, 200);
    assert.match(await outcome(ask('GET', '/watch?code=UNAVAILABLE', source)), /^200 event: error\nretry: /);
    assert.match(await outcome(ask('GET', '/watch?code=NOT_FOUND', source)), /^404/);
    assert.match(await outcome(ask('GET', '/watch?code=UNAVAILABLE')), /^503/);
  });
});
