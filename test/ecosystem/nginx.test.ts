import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, writeFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { type ClientHttp2Session, connect } from 'node:http2';
import { request } from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect as connectTls } from 'node:tls';
import { z } from 'zod';
import { Deferred } from '../../src/base/util/wait.ts';
import { httpClient } from '../../src/browser.ts';
import { HttpGateway } from '../../src/http.ts';
import { createDevelopmentCertificates, defineService, RpcError, stream } from '../../src/index.ts';
import { startGateway } from '../../src/models.ts';
import { MockModelServer, readEvents, TOKENS } from '../support/mock-model-server.ts';
import { codeBlocks, readDocument } from '../unit/docs/markdown.ts';
import { runNginx } from './nginx.ts';
import { needs } from './shell.ts';

const PAGE = readDocument('docs/how-to/proxy.md');
const [BLOCK = '', UPSTREAM_BLOCK = ''] = codeBlocks(PAGE, 'nginx');
const FILE = Buffer.alloc(30_000_000);
const { ca, node: identity } = await createDevelopmentCertificates();
const media = defineService('Media', {
  convert: { input: stream(z.instanceof(Uint8Array)), output: stream(z.number()) },
});
const feeds = defineService('Feeds', { count: { input: z.object({ seen: z.int() }), output: stream(z.int()) } });

describe('the nginx block of the manual', { ...needs('nginx'), timeout: 120_000 }, () => {
  it('passes an upload of 30 MB, and its progress while the job runs', async (t) => {
    const seen = new Deferred<void>();
    const post = await startNginx(t, await startUploads(t, seen.promise));
    const response = await post('/convert', FILE);
    const events = await text(response.once('data', () => seen.resolve()));
    assert.deepEqual(events.match(/^data: \d+|^event: .*/gmu), ['data: 0', 'data: 30000000', 'event: end']);
  });

  it('passes the refusal of an upload by either gateway', async (t) => {
    const upload = await startNginx(t, await startUploads(t));
    const chat = await startNginx(t, await startModels(t, new MockModelServer('a')));
    const answerOf = async (response: IncomingMessage) => `${response.statusCode} ${await text(response)}`;
    for (let round = 0; round < 5; round++) {
      assert.match(await answerOf(await upload('/private', FILE)), /^401 .*Log in/);
      assert.match(await answerOf(await upload('/small', FILE)), /^413 .*more than 1000 bytes/);
      assert.match(
        await answerOf(await chat('/v1/chat/completions', FILE, { authorization: 'Bearer wrong' })),
        /^401 .*key is wrong/,
      );
      assert.match(await answerOf(await chat('/v1/chat/completions', FILE)), /^413 .*more than 1000 bytes/);
    }
  });

  it("passes an upload over HTTP/2, from a page of the gateway's own origin", async (t) => {
    const session = await connectHttp2(t, await startUploads(t));
    const headers = { ':method': 'POST', ':path': '/convert', origin: 'https://localhost' };
    assert.match(await text(session.request(headers).end(FILE)), /data: 30000000/);
  });

  it('passes a refusal over HTTP/2 before the upload is complete', async (t) => {
    const session = await connectHttp2(t, await startUploads(t));
    const upload = session.request({ ':method': 'POST', ':path': '/private' });
    upload.write(FILE.subarray(0, 1_000));
    const [headers] = await once(upload, 'response');
    assert.equal(headers[':status'], 401);
    upload.destroy();
  });

  it('passes tokens before the answer is complete', async (t) => {
    const seen = new Deferred<void>();
    const server = new MockModelServer('a');
    server.onEvent = (index) => index === 4 && seen.promise;
    const post = await startNginx(t, await startModels(t, server));
    const response = await post(
      '/v1/chat/completions',
      JSON.stringify({ model: 'smol', stream: true, messages: [{ role: 'user' }] }),
    );
    const events = readEvents(await text(response.once('data', () => seen.resolve())));
    assert.deepEqual([events.text, events.isDone], [TOKENS.join(''), true]);
  });
});

describe('the upstream block of the manual', { ...needs('nginx'), timeout: 120_000 }, () => {
  it('keeps every page reading while two gateways restart one after the other', async (t) => {
    const gateways = [await startFeed(t), await startFeed(t)];
    const addresses = gateways.map(({ address }) => address);
    const upstream = UPSTREAM_BLOCK.replace(/10\.0\.0\.\d:8080/gu, () => addresses.shift());
    assert.deepEqual(addresses, []);
    const [, target] = /`proxy_pass http:\/\/(gateways;.*?);`/u.exec(PAGE);
    const post = await startNginx(t, target, upstream);
    const fetch = async (url, { body, headers }) => {
      const response = await post(new URL(url).pathname, body, Object.fromEntries(new Headers(headers)));
      return new Response(Readable.toWeb(response), { status: response.statusCode, headers: response.headers });
    };
    const api = httpClient('http://gateways', { fetch });
    const pages = Array.from({ length: 20 }, () =>
      api.stream('count', { seen: 0 }, { resume: (_, seen) => ({ seen }) }),
    );
    t.after(() => Promise.all(pages.map((page) => page.return())));
    await Promise.all(pages.map((page) => page.next()));
    for (const { gateway, address } of gateways) {
      await gateway.close({ graceMs: 0 });
      // nginx must find the port closed, and sends its requests to the gateways in turn.
      for (const _ of gateways) await text(await post('/missing', ''));
      await startFeed(t, address, 1_000);
    }
    // Only a restarted gateway sends a number above 1,000.
    await Promise.all(
      pages.map(async (page) => {
        while ((await page.next()).value <= 1_000);
      }),
    );
  });
});

/** Starts a gateway with an endless stream of numbers, which are above `least`. */
async function startFeed(t: TestContext, listen = '127.0.0.1:0', least = 0) {
  const service = feeds.implement({
    async *count({ seen }, { signal }) {
      for (let next = Math.max(seen, least) + 1; ; next++) yield await sleep(200, next, { signal });
    },
  });
  const gateway = new HttpGateway(service).route('/count', feeds.methods.count);
  t.after(() => gateway.close({ graceMs: 0 }));
  return { gateway, address: await gateway.listen(listen) };
}

function startUploads(t: TestContext, mayEnd?: Promise<void>): Promise<string> {
  const service = media.implement({
    async *convert(file) {
      let bytes = 0;
      yield 0;
      for await (const chunk of file) bytes += chunk.length;
      await mayEnd;
      yield bytes;
    },
  });
  const gateway = new HttpGateway(service)
    .route('/convert', media.methods.convert)
    .route('/small', media.methods.convert, { maxFileBytes: 1_000 })
    .route('/private', media.methods.convert, () => Promise.reject(new RpcError('UNAUTHENTICATED', 'Log in')));
  t.after(() => gateway.close({ graceMs: 0 }));
  return gateway.listen('127.0.0.1:0');
}

async function startModels(t: TestContext, server: MockModelServer): Promise<string> {
  await server.start();
  const gateway = await startGateway({
    servers: [server.url],
    http: '127.0.0.1:0',
    apiKeys: ['key'],
    maxBodyBytes: 1_000,
    closeOnSignal: false,
  });
  t.after(() => gateway.close({ graceMs: 0 }).finally(() => server.kill()));
  return new URL(gateway.url).host;
}

/** Starts nginx, and returns what posts through it over HTTP/1.1. */
async function startNginx(t: TestContext, gateway: string, upstream = '') {
  const socketPath = await runBlock(t, gateway, upstream);
  return async (path: string, body: string | Buffer, headers = {}): Promise<IncomingMessage> => {
    const sent = request({
      socketPath,
      path,
      method: 'POST',
      ca: ca.cert,
      headers: { authorization: 'Bearer key', ...headers },
    });
    const [[response]] = await Promise.all([once(sent, 'response'), once(sent.end(body), 'finish')]);
    return response;
  };
}

/** Starts nginx, and connects to it with the protocols that a browser offers. */
async function connectHttp2(t: TestContext, gateway: string): Promise<ClientHttp2Session> {
  const path = await runBlock(t, gateway, '');
  const socket = connectTls({ path, ca: ca.cert, ALPNProtocols: ['h2', 'http/1.1'] });
  await once(socket, 'secureConnect');
  // The end of the test kills nginx, which resets the connection.
  socket.on('error', () => undefined);
  assert.equal(socket.alpnProtocol, 'h2');
  const session = connect('https://localhost', { createConnection: () => socket }).on('error', () => undefined);
  t.after(() => session.destroy());
  return session;
}

/**
 * Runs the block with only its two addresses changed, and returns the path of its socket. `upstream`
 * is a further block.
 */
async function runBlock(t: TestContext, gateway: string, upstream: string): Promise<string> {
  const folder = mkdtempSync(join(tmpdir(), 'nginx-'));
  const socketPath = join(folder, 'socket');
  assert.match(BLOCK, /listen 443 .*127\.0\.0\.1:8080/su);
  const block = BLOCK.replace('listen 443', `listen unix:${socketPath}`).replace('127.0.0.1:8080', gateway);
  writeFileSync(join(folder, 'fullchain.pem'), identity.cert);
  writeFileSync(join(folder, 'privkey.pem'), identity.key);
  await runNginx(t, `${upstream}\n${block}`, folder);
  return socketPath;
}
