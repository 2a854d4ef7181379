import assert from 'node:assert/strict';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { type Browser, chromium, type Page } from 'playwright-core';
import { LivePage } from '../../src/observability/monitoring/live-page.ts';
import type { Client } from '../../src/rpc/client/client.ts';
import { freePorts } from '../support/free-ports.ts';
import { SteadyLoad } from '../support/steady-load.ts';
import { podName, WatchedMesh } from '../support/watched-mesh.ts';
import { Tutorial } from './tutorial.ts';

const CHROMIUM = '/usr/bin/chromium';

describe('the live page of a mesh', { skip: existsSync(CHROMIUM) ? false : `there is no ${CHROMIUM}` }, () => {
  let browser: Browser;
  let page: Page;

  before(async () => {
    browser = await chromium.launch({ executablePath: CHROMIUM, args: ['--no-sandbox'] });
    page = await browser.newPage({ viewport: { width: 1_280, height: 900 }, reducedMotion: 'reduce' });
    // Only the build puts this file beside the others.
    await page.route('**/lit-html.js', (route) => route.fulfill({ path: 'dist/page/lit-html.js' }));
  });

  after(() => browser?.close());

  it('shows the services of the shop behind their callers, and stays green while cards are declined', async (t) => {
    const tutorial = await Tutorial.create();
    t.after(() => tutorial.close());
    const RPCNET_ADMIN = `127.0.0.1:${(await freePorts(1))[0]}`;
    const gateway = tutorial.start('../shop/gateway.ts', { SEED: '127.0.0.1:0', PORT: '0', RPCNET_ADMIN });
    const [, url = '', SEED = ''] = await gateway.waitForLine(/^the shop is at (\S+), and its seed at (\S+)$/);
    await Promise.all(
      ['orders', 'inventory', 'payments'].map((name) =>
        tutorial.start(`../shop/${name}.ts`, { SEED }).waitForLine(/is ready$/),
      ),
    );
    const load = new SteadyLoad(1, async (index) => {
      const body = JSON.stringify({ cart: { item: 'tea', quantity: 2 }, card: index % 3 === 0 ? 'expired' : '4242' });
      await (
        await fetch(`${url}/orders`, { method: 'POST', headers: { 'content-type': 'application/json' }, body })
      ).text();
    });
    t.after(() => load.stop());
    await page.goto(`http://${RPCNET_ADMIN}`);
    await page.getByRole('row', { name: /^payments-\d+ alive \S+ [1-9]/ }).waitFor();
    await shows(columns, [
      ['gateway'],
      ['OrdersService (worker)'],
      ['InventoryService (worker)', 'PaymentsService (worker)'],
    ]);
    await shows(texts('[role=status]'), ['4 nodes, all alive']);
    await shows(texts('.outside, .bad'), []);
    await saveScreenshot('page-shop.png');
  });

  describe('of 40 nodes, on virtual time', () => {
    const mesh = new WatchedMesh();
    const http = createServer();
    const culprit = podName('payments', 13);
    let stream: ServerResponse | undefined;

    before(async () => {
      const livePage = new LivePage(await mesh.start(13), mesh.network.clock);
      http.on('request', (request, response) => {
        if (request.url === '/api/stream') stream = response;
        void livePage.respond(request, response);
      });
      await once(http.listen(0, '127.0.0.1'), 'listening');
      // The figures must not grow old while virtual time stands still.
      await page.clock.setFixedTime(0);
      await page.goto(`http://127.0.0.1:${(http.address() as AddressInfo).port}`);
    });

    after(() => http.close().closeAllConnections());

    it('stays green while handlers return NOT_FOUND', async () => {
      await order(2, 20);
      await shows(columns, [['gateway'], ['Orders (worker)'], ['Inventory (worker)', 'Payments (worker)']]);
      await page.getByRole('row', { name: /^Orders\.run \S+ [12]\d/ }).waitFor();
      await shows(texts('[role=status]'), ['40 nodes, all alive']);
      await shows(texts('.bad'), []);
    });

    it('shows the replica that fails every call in red, in the headline and in the first row, before its callers', async () => {
      mesh.lastReplica = 'throws';
      await order(4, 40);
      await page.getByRole('row', { name: new RegExp(`^${culprit} failing \\S+ 100`) }).waitFor();
      await page.getByRole('status').getByText(`${culprit} failing`).waitFor();
      await shows(texts('.node.failing b'), [culprit]);
      await shows(texts('tr:nth-child(-n + 2) td.state'), ['failing', 'affected']);
      assert.equal(
        await page.evaluate("getComputedStyle(document.querySelector('.node.failing')).borderTopColor"),
        'rgb(201, 42, 42)',
      );
      await saveScreenshot('page-40.png');
    });

    it('cuts a long name in the middle', async () => {
      const name = page.locator('.node.failing b');
      assert.ok(
        await name.locator('.cut').evaluate((start) => start.scrollWidth > start.clientWidth),
        'the start is not cut',
      );
      assert.ok(await name.evaluate((whole) => whole.scrollWidth <= whole.clientWidth), 'the end is hidden');
    });

    it('has the box "Clients" only once a caller is outside the cluster', async () => {
      await shows(texts('.outside b'), []);
      await order(8, 5, mesh.outsideClient());
      await shows(texts('.outside b'), ['Clients']);
    });

    /** Virtual time waits for the browser, which would otherwise miss overviews. */
    async function order(seconds: number, perSecond: number, client?: Client): Promise<void> {
      for (let left = seconds; left > 0; left--) {
        await shows(async () => stream?.writableNeedDrain === false && !stream.destroyed, true);
        await mesh.orderForASecond(perSecond, client);
      }
    }
  });

  function texts(selector: string): () => Promise<string[]> {
    return () => page.locator(selector).allTextContents();
  }

  /** The headings of each column, from the left. */
  async function columns(): Promise<string[][]> {
    const headings = await page
      .locator('.role')
      .evaluateAll((all) => all.map((one) => ({ x: one.getBoundingClientRect().x, text: one.textContent })));
    const places = [...new Set(headings.map(({ x }) => x))].sort((a, b) => a - b);
    return places.map((place) => headings.filter(({ x }) => x === place).map(({ text }) => text));
  }

  /** Does nothing unless the environment variable `SCREENSHOTS` names a folder. */
  async function saveScreenshot(name: string): Promise<void> {
    if (process.env.SCREENSHOTS) await page.screenshot({ path: join(process.env.SCREENSHOTS, name), fullPage: true });
  }
});

/** Waits until `read` returns what is expected. */
async function shows<T>(read: () => Promise<T>, expected: T): Promise<void> {
  for (let left = 600; left > 0; left--, await sleep(50)) if (isDeepStrictEqual(await read(), expected)) return;
  assert.deepEqual(await read(), expected);
}
