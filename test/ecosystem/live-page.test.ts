// What an operator can read on the live page, in Chromium. The cluster runs on virtual time.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { after, before, describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Browser, chromium, type Locator, type Page } from 'playwright-core';
import { z } from 'zod';
import { defineService } from '../../src/index.ts';
import type { ClusterNode } from '../../src/node/join-cluster.ts';
import { LivePage } from '../../src/observability/monitoring/live-page.ts';
import { IncidentCluster } from '../support/incident-cluster.ts';
import { needs } from './shell.ts';

const TOKEN = 'secret';
const WORKER = 'greeting-worker-5d8f7c9b6d-x2x7q';
const greeting = defineService('GreetingService', { greetEverybody: { input: z.number(), output: z.number() } });

describe('the live page', needs('chromium'), () => {
  let browser: Browser;

  before(async () => {
    browser = await chromium.launch({ executablePath: '/usr/bin/chromium', args: ['--no-sandbox'] });
  });

  after(() => browser?.close());

  it('says how far back its node knows, until that node is an hour old', async (t) => {
    const scene = await startScene(t);
    await scene.cluster.network.advance(3_600_000);
    const page = await scene.open();
    await scene.loadUntil(page.getByText('as seed sees it', { exact: true }));
    scene.source.node = await scene.cluster.node('young');
    await scene.cluster.network.advance(230_000);
    await scene.loadUntil(page.getByText('as young sees it, knowing only the last 4 min'));
  });

  it('takes a token that is added to its address, and removes it from there', async (t) => {
    const scene = await startScene(t);
    const page = await scene.open('');
    await page.getByLabel('Token of this page').waitFor();
    await page.goto(`${scene.url}#token=wrong`);
    await page.getByText('The token is wrong').waitFor();
    await page.goto(`${scene.url}#token=${TOKEN}`);
    await scene.loadUntil(page.getByRole('status'));
    assert.equal(page.url(), scene.url);
  });

  it('draws no dot to a worker that has failed', async (t) => {
    const scene = await startScene(t);
    const page = await scene.open();
    await scene.loadUntil(page.getByRole('row', { name: /^well alive [1-9]/ }));
    for (let left = 100; left > 0 && !(await page.evaluate(hasDrawn(DOTS))); left--) await sleep(100);
    assert.equal(await page.evaluate(hasDrawn(DOTS)), true);
    for (const name of ['well', 'sick']) scene.cluster.network.crash(name);
    for (const name of ['well', 'sick']) await scene.loadUntil(page.getByRole('row', { name: `${name} failed` }));
    await sleep(200);
    assert.equal(await page.evaluate(hasDrawn(LINES)), true);
    for (let left = 30; left > 0; left--, await sleep(100)) assert.equal(await page.evaluate(hasDrawn(DOTS)), false);
  });

  it('loads in seven tabs with one stream, and goes on when the other tabs close', async (t) => {
    const scene = await startScene(t);
    const pages: Page[] = [];
    for (let left = 7; left > 0; left--) {
      pages.push(await scene.open());
      await scene.loadUntil(pages.at(-1).getByRole('status'));
    }
    await scene.cluster.node('first');
    for (const page of pages) await scene.loadUntil(page.getByText('first joined'));
    for (let left = 50; left > 0 && scene.streams.size !== 1; left--, await sleep(100))
      await scene.cluster.load(1, scene.cluster.callWork);
    assert.equal(scene.streams.size, 1);
    const stranger = await scene.open('');
    await stranger.getByLabel('Token of this page').waitFor();
    await scene.cluster.load(2, scene.cluster.callWork);
    await sleep(300);
    assert.equal(await stranger.getByRole('status').count(), 0, 'a tab without the token gets no figures');
    for (const page of pages.slice(1)) await page.close();
    await scene.cluster.node('second');
    await scene.loadUntil(pages[0].getByText('second joined'));
  });

  describe('while calls wait and fail', () => {
    const cleanUps: (() => unknown)[] = [];
    let page: Page;

    before(async () => {
      const scene = await startScene({ after: (cleanUp) => cleanUps.push(cleanUp as () => unknown) }, 60_000);
      const { cluster } = scene;
      for (let index = 0; index < 8; index++) await cluster.node(`node-${index}`);
      const greetEverybody = () => new Promise<number>(() => undefined);
      await cluster.worker(WORKER, { services: [{ ...greeting.implement({ greetEverybody }), capacity: 1_000 }] });
      page = await scene.open();
      const client = greeting.client(cluster.gateway.workers.channel());
      for (let left = 2_200; left > 0; left--) client.greetEverybody(0, { timeoutMs: 60_000 }).catch(() => undefined);
      await scene.loadUntil(page.getByText('sick avoided for Mail.send', { exact: true }), cluster.callBoth);
      await page
        .locator('.chart')
        .getByText(/waiting/)
        .waitFor();
    });

    after(() => Promise.all(cleanUps.map((cleanUp) => cleanUp())));

    it('has different labels for the calls and the jobs that wait', async () => {
      const headersOf = (table: string) => page.locator(`${table} thead th`).allTextContents();
      assert.equal((await headersOf('.services:not(.jobs)'))[3], 'Waiting for a worker');
      assert.equal((await headersOf('.jobs'))[1], 'Not started');
    });

    for (const width of [1_280, 400]) {
      it(`breaks no method's name within a word, at ${width} pixels`, async (t) => {
        await page.setViewportSize({ width, height: 900 });
        await page.getByRole('button', { name: WORKER }).first().click();
        t.after(() => page.keyboard.press('Escape'));
        for (const place of ['main', '.details']) {
          const name = page.locator(`${place} th:has(wbr)`, { hasText: 'GreetingService' });
          assert.deepEqual(await name.evaluate(linesOfEachWord), [1, 1], place);
          const overflow = await name.evaluate((cell) => {
            const { scrollWidth, clientWidth } = cell.closest('.scroll');
            return scrollWidth - clientWidth;
          });
          assert.equal(overflow, 0, place);
        }
      });

      it(`keeps the text of a chart above its plot, at ${width} pixels`, async () => {
        await page.setViewportSize({ width, height: 900 });
        const overlap = await page.locator('.chart', { hasText: 'waiting' }).evaluate((chart) => {
          const range = chart.ownerDocument.createRange();
          range.selectNodeContents([...chart.querySelectorAll('p')].at(-1));
          return range.getBoundingClientRect().bottom - chart.querySelector('svg').getBoundingClientRect().top;
        });
        assert.ok(overlap <= 0, `The text reaches ${overlap} pixels into the plot`);
      });

      it(`shows ten events without scrolling, at ${width} pixels`, async () => {
        await page.setViewportSize({ width, height: 900 });
        const tenth = await page.locator('.events li').nth(9).boundingBox();
        const section = await page.locator('.events').boundingBox();
        assert.ok(tenth.y + tenth.height <= section.y + section.height);
      });
    }

    for (const colorScheme of ['light', 'dark'] as const)
      it(`has a contrast of 4.5:1 in all its text, in the ${colorScheme} theme`, async () => {
        await page.setViewportSize({ width: 1_280, height: 900 });
        await page.emulateMedia({ colorScheme });
        assert.ok((await page.locator('.warn').count()) > 0);
        assert.deepEqual(await page.evaluate(FAINT_TEXTS), []);
      });
  });

  /** The clock of the pages stands still, so that their figures do not grow old. */
  async function startScene(t: Pick<TestContext, 'after'>, waitForWorkerMs?: number) {
    const cluster = await new IncidentCluster().start(waitForWorkerMs);
    const source = new NodeSource(cluster.gateway);
    const livePage = new LivePage(source, cluster.network.clock, { token: TOKEN });
    const streams = new Set<unknown>();
    const http = createServer((request, response) => {
      if (request.url === '/api/stream') streams.add(response.on('close', () => streams.delete(response)));
      // Only the build puts this file beside the others.
      if (request.url !== '/lit-html.js') void livePage.respond(request, response);
      else response.writeHead(200, { 'content-type': 'text/javascript' }).end(readFileSync('dist/page/lit-html.js'));
    });
    await once(http.listen(0, '127.0.0.1'), 'listening');
    const url = `http://127.0.0.1:${(http.address() as AddressInfo).port}/`;
    const context = await browser.newContext();
    context.setDefaultTimeout(20_000);
    t.after(() => context.close().finally(() => http.close().closeAllConnections()));
    await context.clock.setFixedTime(0);
    const open = async (fragment = `#token=${TOKEN}`): Promise<Page> => {
      const page = await context.newPage();
      await page.goto(url + fragment);
      return page;
    };
    const loadUntil = async (expected: Locator, call: () => Promise<unknown> = cluster.callWork): Promise<void> => {
      for (let left = 100; left > 0 && !(await expected.isVisible()); left--, await sleep(100))
        await cluster.load(1, call);
      await expected.waitFor();
    };
    return { cluster, source, streams, url, open, loadUntil };
  }
});

/** Reads the cluster through a node that can change, as `rpcnet ui` does. Adds a queue of jobs. */
class NodeSource {
  node: ClusterNode;

  constructor(node: ClusterNode) {
    this.node = node;
  }

  status() {
    return this.node.cluster.inspector.status();
  }

  async report(nodeId: string) {
    const report = await this.node.cluster.inspector.report(nodeId);
    return { ...report, jobs: [{ method: 'Work.run', failedSubmissions: 0 }] };
  }
}

function linesOfEachWord(cell): number[] {
  const words = [...cell.childNodes].filter((node) => node.nodeName === '#text' && node.data !== '');
  return words.map((word) => {
    const range = cell.ownerDocument.createRange();
    range.selectNodeContents(word);
    return range.getClientRects().length;
  });
}

const LINES = 0;
const DOTS = 1;

function hasDrawn(canvasIndex: number): string {
  return `(() => {
    const canvas = document.querySelectorAll('canvas')[${canvasIndex}];
    return canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height).data.some((byte) => byte !== 0);
  })()`;
}

/** Lists the texts whose contrast with their background is below 4.5:1, as WCAG 2 defines it. */
const FAINT_TEXTS = `(() => {
  const pixel = document.createElement('canvas').getContext('2d');
  const luminanceOf = (color) => {
    pixel.fillStyle = color;
    pixel.fillRect(0, 0, 1, 1);
    const [red, green, blue] = [...pixel.getImageData(0, 0, 1, 1).data]
      .map((byte) => byte / 255)
      .map((value) => (value <= 0.04045 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4));
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
  };
  const backgroundOf = (element) => {
    const { backgroundColor } = getComputedStyle(element);
    return backgroundColor === 'rgba(0, 0, 0, 0)' ? backgroundOf(element.parentElement) : backgroundColor;
  };
  const hasText = ({ childNodes }) => [...childNodes].some((node) => node.nodeName === '#text' && node.data.trim());
  return [...document.querySelectorAll('body *:not(noscript)')].filter(hasText).flatMap((element) => {
    const ratio = luminanceOf(getComputedStyle(element).color) / luminanceOf(backgroundOf(element));
    const contrast = Math.max(ratio, 1 / ratio);
    return contrast < 4.5 ? [element.textContent + ' has ' + contrast.toFixed(2)] : [];
  });
})()`;
