// examples/checkout as its README starts it, with its page in Chromium.
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it, type TestContext } from 'node:test';
import type { Browser, Page } from 'playwright-core';
import { RunningProgram } from '../../e2e/readme-project.ts';
import { freePorts } from '../../support/free-ports.ts';
import { REPOSITORY, readDocument } from '../../unit/docs/markdown.ts';
import { launchBrowser } from '../jobs-template/browser.ts';
import { needs } from '../shell.ts';

const COMMAND = 'npm run example -- checkout';

describe('the page of examples/checkout', { skip: needs('chromium').skip || needs('redis-server').skip }, () => {
  let folder: string;
  let shop: RunningProgram;
  let browser: Browser;
  let url: string;

  before(async () => {
    assert.ok(readDocument('examples/checkout/README.md').includes(`$ ${COMMAND}\n`));
    folder = mkdtempSync(join(tmpdir(), 'checkout-'));
    const [seed, http] = await freePorts(2);
    url = `http://127.0.0.1:${http}`;
    const settings = `REDIS_URL= DATA_DIR=${folder} PORT=${http} LISTEN=127.0.0.1:${seed}`;
    shop = new RunningProgram(`${settings} exec ${COMMAND}`, REPOSITORY);
    browser = await launchBrowser();
    await shop.waitFor(`The shop is at ${url}\n`, 0, 180_000);
  });

  after(async () => {
    await browser?.close();
    shop?.kill();
    await shop?.ended;
    rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
  });

  /** Returns a new visitor's page, and the keys of all submissions of that visitor. */
  async function visit(t: TestContext): Promise<{ page: Page; keys: string[] }> {
    const context = await browser.newContext();
    t.after(() => context.close());
    context.setDefaultTimeout(120_000);
    const keys: string[] = [];
    context.on('request', (request) => {
      if (request.url().endsWith('/submit')) keys.push(request.headers()['idempotency-key']);
    });
    const page = await context.newPage();
    await page.goto(url);
    return { page, keys };
  }

  const order = (page: Page) => page.getByRole('button', { name: 'Order' }).click();
  const see = (page: Page, text: string) => page.getByRole('status').getByText(text).waitFor();

  /** Orders without the browser's own check of the form. */
  async function orderUnchecked(page: Page, quantity: number): Promise<void> {
    await page.locator('form').evaluate((form) => form.setAttribute('novalidate', ''));
    await page.getByLabel('Boxes').fill(`${quantity}`);
    await order(page);
  }

  it('uses a new key after each refusal, and the customer gets the mails', async (t) => {
    const { page, keys } = await visit(t);
    await page.getByLabel('Card token').fill('expired');
    await order(page);
    await see(page, 'Your card was declined');
    await page.getByLabel('Card token').fill('visa');
    await page.getByLabel('City').fill('Atlantis');
    await order(page);
    await see(page, 'We do not ship to Atlantis');
    await page.getByLabel('City').fill('Ely');
    await order(page);
    await see(page, 'is on its way to Ely');
    assert.equal(new Set(keys).size, 3);
    await shop.waitFor('We have refunded your order', 0, 120_000);
    await shop.waitFor('Your order is on its way', 0, 120_000);
  });

  it('continues the same order after lost responses and a reload', async (t) => {
    const { page, keys } = await visit(t);
    const ids: string[] = [];
    await page.route('**/submit', async (route) => {
      ids.push((await (await route.fetch()).json()).id);
      await route.abort();
    });
    await order(page);
    await see(page, 'We keep trying');
    await page.unrouteAll({ behavior: 'wait' });
    await page.route('**/result', (route) => route.abort());
    await page.reload();
    const asked = await page.waitForRequest('**/result');
    await page.unrouteAll({ behavior: 'wait' });
    await see(page, 'is on its way');
    assert.ok(keys.length >= 2);
    assert.equal(new Set(keys).size, 1);
    assert.equal(asked.postDataJSON().id, ids[0]);
  });

  it('finishes an order that is placed while the gateway restarts', async (t) => {
    const { page, keys } = await visit(t);
    await page.getByRole('button').waitFor();
    const [, processId] = /gateway is ready, as process (\d+)/.exec(shop.stdout);
    process.kill(Number(processId), 'SIGKILL');
    await order(page);
    await see(page, 'is on its way');
    assert.equal(new Set(keys).size, 1);
  });

  it('invites no new order after an error without details, and drops the key within a day', async (t) => {
    const { page, keys } = await visit(t);
    const json = { code: 'ABORTED', message: 'The job has lost its workers' };
    await page.context().route('**/result', (route) => route.fulfill({ status: 409, json }));
    await order(page);
    await see(page, 'Please do not order again');
    assert.ok(await page.locator('form').isHidden());

    const tab = await page.context().newPage();
    await tab.goto(url);
    await see(tab, 'Please do not order again');
    assert.ok(await tab.locator('form').isHidden());

    await tab.clock.setFixedTime(Date.now() + 24 * 3_600_000);
    await tab.reload();
    await tab.locator('form').waitFor();
    assert.equal(keys.length, 1);
  });

  it('shows the error and the form after submit has refused an invalid request', async (t) => {
    const { page, keys } = await visit(t);
    await orderUnchecked(page, -1);
    await see(page, 'Please correct your order');
    assert.match(await page.getByRole('status').textContent(), /quantity/);
    await page.getByLabel('Boxes').fill('1');
    await order(page);
    await see(page, 'is on its way');
    assert.equal(new Set(keys).size, 2);
  });

  it('gets a refusal from the server for a quantity outside of 1 to 100', async (t) => {
    for (const quantity of [0, 101, 9_544_372]) {
      const { page } = await visit(t);
      await orderUnchecked(page, quantity);
      await see(page, 'Please order from 1 to 100 boxes');
      assert.ok(await page.locator('form').isVisible());
    }
  });

  it('asks for a login after submit has refused it, and then repeats the order with its key', async (t) => {
    const { page, keys } = await visit(t);
    const json = { code: 'UNAUTHENTICATED', message: 'The session has expired' };
    await page.route('**/submit', (route) => route.fulfill({ status: 401, json }), { times: 1 });
    await order(page);
    await see(page, 'Please log in');
    assert.ok(await page.locator('form').isHidden());
    await page.reload();
    await see(page, 'is on its way');
    assert.deepEqual(keys, [keys[0], keys[0]]);
  });

  it('invites no new order after INVALID_ARGUMENT from a job that exists', async (t) => {
    const { page } = await visit(t);
    const json = { code: 'INVALID_ARGUMENT', message: 'A step has refused its request' };
    await page.route('**/result', (route) => route.fulfill({ status: 400, json }));
    await order(page);
    await see(page, 'Please do not order again');
    assert.ok(await page.locator('form').isHidden());
  });

  it('stops with its Redis at Ctrl+C', { timeout: 120_000 }, async () => {
    const redisId = Number(readFileSync(join(folder, 'redis/redis.pid'), 'utf8'));
    shop.interrupt();
    await shop.ended;
    assert.throws(() => process.kill(redisId, 0), { code: 'ESRCH' });
    assert.doesNotMatch(shop.printed, /has failed, so the shop stops/);
  });
});
