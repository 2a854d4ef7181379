import assert from 'node:assert/strict';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { after, before, describe, it } from 'node:test';
import { type Browser, chromium, type Page } from 'playwright-core';
import { z } from 'zod';
import { Deferred } from '../../src/base/util/wait.ts';
import { HttpGateway } from '../../src/http.ts';
import { type CallContext, defineService, RpcError, stream } from '../../src/index.ts';

const CHROMIUM = '/usr/bin/chromium';
const news = defineService('News', {
  home: { output: z.string(), safe: true },
  watch: { input: z.object({ from: z.number().default(1) }), output: stream(z.number()), safe: true },
});
const logger = { debug() {}, info() {}, warn() {}, error() {} };

describe("a browser's EventSource", { skip: existsSync(CHROMIUM) ? false : `there is no ${CHROMIUM}` }, () => {
  const gateways: HttpGateway[] = [];
  let browser: Browser;

  before(async () => {
    browser = await chromium.launch({ executablePath: CHROMIUM, args: ['--no-sandbox'] });
  });

  after(() => Promise.all([browser?.close(), ...gateways.map((gateway) => gateway.close({ graceMs: 0 }))]));

  it('opens before the first item of a quiet stream', async () => {
    const released = new Deferred<number>();
    const page = await subscribe(
      await serve(async function* () {
        yield await released.promise;
      }),
    );
    assert.deepEqual(await eventsUpTo(page, 'open'), ['open']);
    released.resolve(1);
    assert.deepEqual(await eventsUpTo(page, 'end'), ['open', '1', 'end']);
  });

  it('goes on after errors that may pass, also when its next request fails', async () => {
    const failures = ['UNAVAILABLE', 'UNAVAILABLE', 'RESOURCE_EXHAUSTED'] as const;
    let calls = 0;
    const address = await serve(async function* () {
      const code = failures[calls++];
      if (calls === 1 || code === undefined) yield calls;
      if (code !== undefined) throw new RpcError(code, 'Later', { retryAfterMs: 20 });
    });
    const events = await eventsUpTo(await subscribe(address, '/once'), 'end');
    assert.deepEqual(
      events.filter((event) => event !== 'open'),
      ['1', ...failures, '4', 'end'],
    );
  });

  it('moves to the next gateway when its own closes', async () => {
    const address = await serve(async function* ({ from }, { signal }) {
      yield from;
      await once(signal, 'abort');
    });
    const page = await subscribe(address);
    await eventsUpTo(page, '1');
    await gateways.at(-1)?.close({ graceMs: 50 });
    await serve(async function* ({ from }) {
      yield from;
    }, address);
    assert.deepEqual(await eventsUpTo(page, 'end'), ['open', '1', 'UNAVAILABLE', 'open', '2', 'end']);
  });

  function serve(
    watch: (request: { from: number }, context: CallContext) => AsyncGenerator<number>,
    address = '127.0.0.1:0',
  ): Promise<string> {
    const gateway = new HttpGateway(news.implement({ home: () => 'News', watch }), { logger });
    gateways.push(gateway);
    gateway
      .route('/', news.methods.home)
      .route('/watch', news.methods.watch, () => ({ resume: (_, last) => ({ from: last + 1 }) }));
    // Without `resume`, with which the gateway would retry by itself.
    return gateway.route('/once', news.methods.watch).listen(address);
  }

  async function subscribe(address: string, path = '/watch'): Promise<Page> {
    const page = await browser.newPage();
    await page.goto(`http://${address}/`);
    await page.evaluate(`
      globalThis.events = [];
      const source = new EventSource('${path}');
      source.onopen = () => events.push('open');
      source.onmessage = ({ data }) => events.push(data);
      source.onerror = ({ data }) => data && events.push(JSON.parse(data).code);
      source.addEventListener('end', () => (events.push('end'), source.close()));`);
    return page;
  }
});

/** Waits for less than the 15 s after which a comment would open a quiet stream anyway. */
async function eventsUpTo(page: Page, last: string): Promise<readonly string[]> {
  await page.waitForFunction(`events.includes('${last}')`, undefined, { timeout: 12_000, polling: 20 });
  return page.evaluate('events');
}
