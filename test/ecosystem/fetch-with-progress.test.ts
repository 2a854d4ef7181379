// `fetchWithProgress` in Chromium, against a real gateway.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { chromium } from 'playwright-core';
import { z } from 'zod';
import { HttpGateway } from '../../src/http.ts';
import { defineService, RpcError, stream } from '../../src/index.ts';
import { REPOSITORY } from '../unit/docs/markdown.ts';
import { needs, shell } from './shell.ts';

const input = stream(z.instanceof(Uint8Array));
const photos = defineService('Photos', { measure: { input, output: z.int() }, keep: { input }, refuse: { input } });
const service = photos.implement({
  async measure(file) {
    let bytes = 0;
    for await (const chunk of file) bytes += chunk.length;
    return bytes;
  },
  async keep(file) {
    for await (const _ of file);
  },
  refuse() {
    throw new RpcError('RESOURCE_EXHAUSTED', 'Ten a day', { retryAfterMs: 60_000 });
  },
});

describe('fetchWithProgress', needs('chromium'), () => {
  const gateway = new HttpGateway(service).routes('/api', photos.methods, { measure: true, keep: true, refuse: true });
  const paths: string[] = [];
  const server = createServer((request, response) => {
    paths.push(request.url);
    if (request.url === '/broken/keep') request.socket.destroy();
    else if (request.url.startsWith('/api/')) gateway.listener(request, response);
    else if (request.url.startsWith('/stalled/')) request.pause();
    else response.setHeader('content-type', 'text/javascript').end(readFileSync(join(REPOSITORY, 'dist/browser.js')));
  });
  let browser: Awaited<ReturnType<typeof chromium.launch>>;
  let page: Awaited<ReturnType<typeof browser.newPage>>;

  before(async () => {
    await once(server.listen(0, '127.0.0.1'), 'listening');
    browser = await chromium.launch({ executablePath: shell('command -v chromium').trim() });
    page = await browser.newPage();
    await page.goto(`http://127.0.0.1:${server.address().port}/browser.js`);
  });

  after(async () => {
    await browser?.close();
    await gateway.close({ graceMs: 0 });
    server.close().closeAllConnections();
  });

  /** Runs statements in the page, with the exports of rpcnet/browser and a `file` of 8 MB. */
  const inPage = (statements: string) =>
    page.evaluate(`import('/browser.js').then(async ({ httpClient, fetchWithProgress }) => {
      const file = new Blob([new Uint8Array(8e6)]);
      const fetch = fetchWithProgress(() => {});
      ${statements}
    })`);

  it('reports shares that rise to 1, and returns the result', async () => {
    const { shares, bytes } = await inPage(`
      const shares = [];
      const options = { file, fetch: fetchWithProgress((share) => shares.push(share)) };
      return { shares, bytes: await httpClient('/api').call('measure', undefined, options) };`);
    assert.equal(bytes, 8e6);
    assert.deepEqual(shares, shares.toSorted());
    assert.ok(shares[0] > 0);
    assert.equal(shares.at(-1), 1);
  });

  it('passes on a response without a body', async () => {
    assert.equal(
      await inPage(`return typeof (await httpClient('/api').call('keep', undefined, { file, fetch }));`),
      'undefined',
    );
  });

  it("passes on a refusal's status and headers", async () => {
    const response = await inPage(`
      const response = await fetch('/api/refuse', { method: 'POST', body: file });
      return [response.status, response.headers.get('retry-after'), (await response.json()).message];`);
    assert.deepEqual(response, [429, '60', 'Ten a day']);
  });

  it('fails like fetch if the connection breaks', async () => {
    const name = await inPage(
      `return fetch('/broken/keep', { method: 'POST', body: file }).catch(({ name }) => name);`,
    );
    assert.equal(name, 'TypeError');
  });

  it('ends an upload when its signal aborts, and starts none afterwards', async () => {
    const names = await inPage(`
      const controller = new AbortController();
      const init = { method: 'POST', body: file, signal: controller.signal };
      const send = (url) => fetchWithProgress(() => controller.abort())(url, init).catch(({ name }) => name);
      return [await send('/stalled/first'), await send('/stalled/second')];`);
    assert.deepEqual(names, ['AbortError', 'AbortError']);
    assert.ok(!paths.includes('/stalled/second'));
  });
});
