import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { connect, createServer as createHttp2Server } from 'node:http2';
import { describe, it, type TestContext } from 'node:test';
import { z } from 'zod';
import { HttpGateway } from '../../../src/http.ts';
import { defineService, RpcError, stream } from '../../../src/index.ts';
import { Mesh } from '../../support/mesh.ts';

const input = z.object({ metadata: z.record(z.string(), z.string()), fails: z.boolean().optional() });
const Bytes = z.instanceof(Uint8Array);
const accounts = defineService('Accounts', {
  login: { input, output: z.string(), idempotent: true },
  logout: { input },
  read: { input, output: z.string(), safe: true },
  watch: { input, output: stream(z.string()) },
  upload: { input: stream(Bytes) },
  export: { input, output: Bytes },
});

function setMetadata({ metadata, fails }, context): void {
  context.setResponseMetadata(metadata);
  if (fails) throw new RpcError('PERMISSION_DENIED', 'Wrong password');
}

const handlers = {
  login: (request, context) => setMetadata(request, context) ?? 'welcome',
  logout: setMetadata,
  read: () => '',
  async *watch() {},
  upload() {},
  export: () => new Uint8Array(),
};
const COOKIES = { 'set-cookie': 'session=1; Expires=Wed, 21 Oct 2099 07:28:00 GMT', 'set-cookie.csrf': 'csrf=2' };

function start(t: TestContext, target = accounts.implement(handlers), options = {}) {
  const logs: string[] = [];
  const logger = { debug() {}, info() {}, error() {}, warn: (_, fields) => logs.push(JSON.stringify(fields)) };
  const gateway = new HttpGateway(target, { logger, ...options })
    .routes('/', accounts.methods, { login: { cookies: true }, logout: { cookies: true } })
    .route('/plain', accounts.methods.login);
  t.after(() => gateway.close({ graceMs: 0 }));
  return { gateway, logs };
}

function post(url: string, body: object): Request {
  return new Request(url, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(body),
  });
}

async function listen(t: TestContext, server): Promise<string> {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  return `http://127.0.0.1:${server.address().port}`;
}

describe('a route with cookies', () => {
  for (const [how, connectTo] of Object.entries({
    'gateway.fetch': async (gateway) => (path, body) => gateway.fetch(post(`http://shop${path}`, body)),
    'gateway.listen': async (gateway) => {
      const address = await gateway.listen('127.0.0.1:0');
      return (path, body) => fetch(post(`http://${address}${path}`, body));
    },
  })) {
    it(`sends a header for each cookie and no other metadata, through ${how}`, async (t) => {
      const send = await connectTo(start(t).gateway);
      const metadata = { ...COOKIES, 'set-cookie2': 'a=b', 'cache-control': 'public' };
      for (const [path, status] of Object.entries({ '/login': 200, '/logout': 204 })) {
        const response = await send(path, { metadata });
        assert.deepEqual([response.status, response.headers.getSetCookie()], [status, Object.values(COOKIES)]);
        assert.deepEqual(
          [response.headers.get('set-cookie2'), response.headers.get('cache-control')],
          [null, 'no-store'],
        );
      }
      assert.deepEqual((await send('/logout', { metadata: {} })).headers.getSetCookie(), []);
    });

    it(`sends none after an error, and a route without the option sends none, through ${how}`, async (t) => {
      const { gateway, logs } = start(t);
      const send = await connectTo(gateway);
      const responses = [
        await send('/login', { metadata: COOKIES, fails: true }),
        await send('/plain', { metadata: COOKIES }),
      ];
      assert.deepEqual(
        responses.map(({ status, headers }) => [status, headers.getSetCookie()]),
        [
          [403, []],
          [200, []],
        ],
      );
      assert.deepEqual(logs, []);
    });

    for (const value of ['a=secret\r\nSet-Cookie: admin=1', 'name=secret-Jörg', ''])
      it(`responds with 500 and no cookie for ${JSON.stringify(value)}, through ${how}`, async (t) => {
        const { gateway, logs } = start(t);
        const response = await (await connectTo(gateway))('/login', {
          metadata: { ...COOKIES, 'set-cookie.bad': value },
        });
        assert.deepEqual([response.status, response.headers.getSetCookie()], [500, []]);
        assert.match(logs.join(), /set-cookie\.bad is not printable ASCII.*encodeURIComponent/);
        assert.doesNotMatch(logs.join(), /secret/);
      });
  }

  it("keeps a middleware's cookie", async (t) => {
    const { gateway } = start(t);
    const server = createServer((request, response) =>
      gateway.listener(request, response.setHeader('set-cookie', 'own=0')),
    );
    const { headers } = await fetch(post(`${await listen(t, server)}/login`, { metadata: COOKIES }));
    assert.deepEqual(headers.getSetCookie(), ['own=0', ...Object.values(COOKIES)]);
    server.closeAllConnections();
  });

  it('sends a header for each cookie over HTTP/2', async (t) => {
    const session = connect(await listen(t, createHttp2Server(start(t).gateway.listener)));
    t.after(() => session.destroy());
    const request = session.request({ ':method': 'POST', ':path': '/login', 'content-type': 'application/json' });
    const [headers] = await once(request.end(JSON.stringify({ metadata: COOKIES })), 'response');
    assert.deepEqual(headers['set-cookie'], Object.values(COOKIES));
    await request.toArray();
  });

  it('sends no cookie of an attempt that has failed before another succeeded', async (t) => {
    const mesh = await Mesh.start();
    let runCount = 0;
    const login = (request, context) => {
      if (++runCount > 1) return 'welcome';
      context.setResponseMetadata(request.metadata);
      throw new RpcError('UNAVAILABLE', 'The database is down');
    };
    for (const nodeId of 'ab') {
      await mesh.node(nodeId, { tags: { role: 'worker' }, services: [accounts.implement({ ...handlers, login })] });
    }
    const { gateway } = start(t, mesh.nodes.seed, { runtime: mesh.network.host('seed') });
    const response = await mesh.network.run(gateway.fetch(post('http://shop/login', { metadata: COOKIES })));
    assert.deepEqual([response.status, runCount, response.headers.getSetCookie()], [200, 2, []]);
  });

  it("still calls the onResponseMetadata of the route's function", async (t) => {
    const seen = [];
    const options = () => ({ onResponseMetadata: (metadata) => seen.push(metadata['set-cookie']) });
    const gateway = start(t).gateway.route('/own', accounts.methods.login, { cookies: true, options });
    const { headers } = await gateway.fetch(post('http://shop/own', { metadata: COOKIES }));
    assert.deepEqual([seen, headers.getSetCookie().length], [[COOKIES['set-cookie']], 2]);
  });

  for (const [name, settings, message] of [
    ['read', {}, /a link on another site could call a safe method/],
    ['watch', {}, /a stream, an upload or a download/],
    ['upload', {}, /a stream, an upload or a download/],
    ['export', { download: {} }, /a stream, an upload or a download/],
    ['login', { cookies: 'yes' }, /Expected cookies to be true or false/],
  ])
    it(`is refused for the method ${name} with ${JSON.stringify(settings)}`, (t) => {
      const add = () => start(t).gateway.route('/other', accounts.methods[name], { cookies: true, ...settings });
      assert.throws(add, { code: 'INVALID_ARGUMENT', message });
    });
});
