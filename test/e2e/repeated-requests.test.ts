// Chromium sends a request again if a reused connection breaks before the response begins.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { existsSync, readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { type Browser, chromium } from 'playwright-core';
import { z } from 'zod';
import { HttpGateway } from '../../src/http.ts';
import { defineService, stream } from '../../src/index.ts';
import { REPOSITORY } from '../unit/docs/markdown.ts';

const CHROMIUM = '/usr/bin/chromium';
const bytes = z.instanceof(Uint8Array);
const shop = defineService('Shop', {
  charge: { output: z.string() },
  price: { output: z.string(), safe: true },
  steps: { output: stream(z.string()) },
  receipt: { output: stream(bytes) },
  store: { input: stream(bytes), output: z.string() },
});
const logger = { debug() {}, info() {}, warn() {}, error() {} };

describe('a page whose reused connection breaks', {
  skip: existsSync(CHROMIUM) ? false : `there is no ${CHROMIUM}`,
}, () => {
  let browser: Browser;

  before(async () => {
    browser = await chromium.launch({ executablePath: CHROMIUM, args: ['--no-sandbox'] });
  });

  after(() => browser?.close());

  for (const [kind, code] of [
    ['a call', "api.call('charge')"],
    ['a stream', "api.stream('steps').next()"],
    ['a download', "api.stream('receipt').next()"],
    ['an upload', "api.call('store', undefined, { file: new Blob([new Uint8Array(5_000_000)]) })"],
  ])
    it(`runs ${kind} once, and learns that it may have run`, async (t) => {
      const { outcome, requests, runs } = await callWithBreak(t, code);
      assert.match(outcome, /^UNKNOWN The call may have run/);
      assert.deepEqual({ requests, runs }, { requests: 2, runs: 1 });
    });

  it('gets the result of a safe method from the second copy', async (t) => {
    assert.deepEqual(await callWithBreak(t, "api.call('price')"), { outcome: 'done', requests: 2, runs: 2 });
  });

  /** Runs `code` in a page. The first handler that starts breaks the connection of its request. */
  async function callWithBreak(t, code: string) {
    const sockets = [];
    let runs = 0;
    const run = () => {
      if (++runs === 1) sockets[0].destroy();
      return 'done';
    };
    const service = shop.implement({
      charge: run,
      price: run,
      store: run,
      async *steps() {
        yield run();
      },
      async *receipt() {
        yield Buffer.from(run());
      },
    });
    const routes = { charge: true, price: true, steps: true, store: true, receipt: { download: {} } };
    const gateway = new HttpGateway(service, { logger }).routes('/api', shop.methods, routes);
    const server = createServer((request, response) => {
      if (!request.url.startsWith('/api/')) return servePage(request, response);
      sockets.push(request.socket);
      gateway.listener(request, response);
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const page = await browser.newPage();
    t.after(async () => {
      await page.close();
      server.close().closeAllConnections();
      await gateway.close({ graceMs: 0 });
    });
    // The call reuses the connection that has loaded the page and the client.
    await page.goto(`http://127.0.0.1:${server.address().port}/`);
    const outcome = await page.evaluate(`import('/browser.js')
      .then(({ httpClient }) => httpClient('/api'))
      .then((api) => ${code})
      .catch((error) => error.code + ' ' + error.message)`);
    return { outcome, requests: sockets.length, runs };
  }
});

function servePage({ url }, response) {
  const isScript = url === '/browser.js';
  response.setHeader('content-type', isScript ? 'text/javascript' : 'text/html');
  response.end(isScript ? readFileSync(join(REPOSITORY, 'dist/browser.js')) : '<link rel="icon" href="data:,">');
}
