import assert from 'node:assert/strict';
import { once } from 'node:events';
import { request as httpRequest } from 'node:http';
import { text } from 'node:stream/consumers';
import { describe, it } from 'node:test';
import { errorOf, ModelPool } from '../../integration/models/pool.ts';
import { chatEvents } from '../../support/mock-model-server.ts';

/** Unlike `fetch`, sends `Host` and `Sec-Fetch-Mode` as they are given. */
async function get(url, headers) {
  const [response] = await once(httpRequest(url, { headers }).end(), 'response');
  return { status: response.statusCode, body: await text(response) };
}

describe('the HTTP side of a gateway', () => {
  it('refuses pages of other origins without a preflight, if it has no keys', async (t) => {
    const pool = new ModelPool(t, 'direct');
    const { url } = await pool.gateway({ cors: ['https://app.test'] });
    const { requests } = await pool.server('a');
    for (const origin of ['https://other.test', 'http://localhost.test', 'null']) {
      const headers = { origin };
      for (const path of ['/v1/chat/completions', '/chat/completions', '/v1/embeddings'])
        assert.match(
          await errorOf(pool.post(path, { model: 'smol' }, { headers })),
          /^403 .*origin_not_allowed.*--cors/,
        );
      assert.equal((await fetch(`${url}/models`, { headers })).status, 403);
    }
    assert.equal(requests.length, 0);
    for (const origin of ['https://app.test', 'http://localhost:5173'])
      assert.equal((await pool.chat({}, { headers: { origin } })).status, 200);
  });

  it('refuses other pages on a route of --path, even if its server allows them', async (t) => {
    const pool = new ModelPool(t, 'direct');
    const { url } = await pool.gateway({ cors: ['https://app.test'] });
    const server = await pool.server('a', { paths: ['/jobs'] });
    server.override = (response) => response.writeHead(200, { 'access-control-allow-origin': '*' }).end('{}');
    const send = (method, origin) =>
      fetch(new URL('/jobs', url), { method, headers: { origin, 'access-control-request-method': 'POST' } });
    for (const method of ['OPTIONS', 'POST', 'GET'])
      assert.match(await errorOf(send(method, 'https://other.test')), /^403 .*origin_not_allowed.*--cors/);
    assert.equal(server.requests.length, 0);
    assert.equal(
      (await send('POST', 'https://app.test')).headers.get('access-control-allow-origin'),
      'https://app.test',
    );
  });

  it("refuses another site's image or link, which has no Origin", async (t) => {
    const { url } = await new ModelPool(t).gateway({ cors: ['https://app.test'] });
    for (const [site, mode, referer, status] of [
      ['cross-site', 'no-cors', 'https://other.test/', 403],
      ['cross-site', 'navigate', 'https://other.test/', 403],
      ['cross-site', 'no-cors', undefined, 403],
      ['cross-site', 'no-cors', 'https://app.test/page', 200],
      ['cross-site', 'no-cors', 'http://localhost:5173/', 200],
      ['cross-site', 'cors', undefined, 200],
      ['none', 'navigate', undefined, 200],
    ]) {
      const headers = { 'sec-fetch-site': site, 'sec-fetch-mode': mode, ...(referer && { referer }) };
      assert.equal((await get(`${url}/models`, headers)).status, status, `${site} ${mode} ${referer}`);
    }
  });

  it('serves only hosts that no foreign site can own, if it has no keys and is not open', async (t) => {
    const pool = new ModelPool(t);
    const { url } = await pool.gateway({ cors: ['https://app.test'] });
    for (const host of ['other.test:8080', 'localhost.other.test', '127.0.0.1.other.test', 'other.test.']) {
      const { status, body } = await get(`${url}/models`, { host });
      assert.equal(status, 403, host);
      assert.match(body, /API keys, or pass --open/);
    }
    for (const host of ['LOCALHOST.:1', '[::1]:1', '10.0.2.2', 'gpu_box', 'host.docker.internal:1', 'app.test'])
      assert.equal((await get(`${url}/models`, { host })).status, 200, host);
    assert.equal((await get(new URL('/health', url), { host: 'other.test' })).status, 200);
    for (const options of [{ open: true }, { apiKeys: ['k'] }]) {
      const other = await new ModelPool(t).gateway(options);
      assert.equal((await get(`${other.url}/models`, { host: 'other.test', 'x-api-key': 'k' })).status, 200);
    }
  });

  it('refuses what a proxy has forwarded, if it has no keys and is not open', async (t) => {
    const { url } = await new ModelPool(t).gateway();
    for (const name of ['forwarded', 'x-forwarded-for', 'x-forwarded-host', 'x-forwarded-proto', 'x-real-ip', 'via']) {
      const { status, body } = await get(`${url}/models`, { [name]: 'proxy' });
      assert.equal(status, 403, name);
      assert.match(body, new RegExp(`header ${name}: give it API keys, or pass --open`));
    }
    const mark = { 'x-forwarded-for': '203.0.113.7' };
    assert.equal((await get(new URL('/health', url), mark)).status, 200);
    for (const options of [{ open: true }, { apiKeys: ['k'] }]) {
      const other = await new ModelPool(t).gateway(options);
      assert.equal((await get(`${other.url}/models`, { ...mark, 'x-api-key': 'k' })).status, 200);
    }
  });

  it('passes on a response whose form only its content type tells', async (t) => {
    const pool = new ModelPool(t, 'direct');
    await pool.gateway();
    const server = await pool.server('a');
    const cases = [
      ['/v1/embeddings', { encoding_format: 'bytes' }, 'application/octet-stream', Buffer.from([0, 255, 128, 63])],
      ['/v1/embeddings', { encoding_format: 'bytes_only' }, 'application/octet-stream', Buffer.from([1, 254])],
      ['/v1/completions', { stream: 1 }, 'text/event-stream', Buffer.from(chatEvents({}, 'a').join(''))],
      ['/v1/completions', { stream: 'true' }, 'application/json', Buffer.from('{"choices":[{"text":"a"}]}')],
    ];
    for (const [path, members, type, bytes] of cases) {
      server.override = (response) => response.writeHead(200, { 'content-type': type }).end(bytes);
      const response = await pool.post(path, { model: 'smol', ...members });
      assert.deepEqual([response.status, Buffer.from(await response.arrayBuffer())], [200, bytes]);
    }
    assert.equal(server.requests.length, cases.length);
  });

  it('takes a key from any origin, and one that was given in quotes with or without them', async (t) => {
    const pool = new ModelPool(t);
    const { url } = await pool.gateway({ apiKeys: ['"a"', "'b'", 'c"d'], sharedCache: 'others' });
    const statusOf = async (key: string) =>
      (await fetch(`${url}/models`, { headers: { origin: 'app://desktop', 'x-api-key': key } })).status;
    assert.deepEqual(await Promise.all(['a', '"a"', 'b', 'c"d', 'cd'].map(statusOf)), [200, 200, 200, 200, 401]);
  });

  it('passes paths and file names with letters outside ASCII', async (t) => {
    const pool = new ModelPool(t);
    const { url } = await pool.gateway();
    const server = await pool.server('a', { paths: ['/übersetzen'] });
    const disposition = Buffer.from('attachment; filename="报告.pdf"').toString('latin1');
    for (const method of ['GET', 'HEAD'])
      for (const status of [200, 400])
        for (const length of ['', 'content-length: 2\r\n']) {
          const head = `HTTP/1.1 ${status} X\r\nconnection: close\r\n${length}content-disposition: ${disposition}\r\n\r\n`;
          server.override = ({ socket }) => socket?.end(method === 'GET' ? `${head}{}` : head, 'latin1');
          const response = await fetch(new URL('/übersetzen', url), { method });
          assert.deepEqual([response.status, response.headers.get('content-disposition')], [status, disposition]);
        }
  });
});

describe('the clients of other vendors', () => {
  it('get 426 for a WebSocket, even where a server exposes the path, and 405 for another GET', async (t) => {
    const pool = new ModelPool(t);
    const { url } = await pool.gateway();
    const statusOf = async (path, headers = {}) => {
      const [response] = await once(httpRequest(new URL(path, url), { headers }).end(), 'response');
      return response.resume().statusCode;
    };
    const probe = { connection: 'Upgrade', upgrade: 'websocket', 'sec-websocket-key': 'AAAA' };
    assert.deepEqual([await statusOf('/responses', probe), await statusOf('/v1/responses')], [426, 405]);
    await pool.server('server', { paths: ['default', '/v1/*'] });
    assert.equal(await statusOf('/v1/responses', probe), 426);
  });

  it("get the request's id under Anthropic's name, also with an error", async (t) => {
    const pool = new ModelPool(t);
    const { url } = await pool.gateway();
    const responses = [
      await pool.post('/v1/messages', 'no JSON'),
      await fetch(new URL('/v1/models', url), { headers: { 'anthropic-version': '2023-06-01' } }),
    ];
    for (const { headers } of responses) assert.equal(headers.get('request-id'), headers.get('x-request-id') ?? '');
  });
});
