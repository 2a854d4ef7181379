import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { after, before, describe, it } from 'node:test';
import { type Browser, chromium, type Locator, type Page } from 'playwright-core';
import type { ProgramProcess } from '../../examples/cluster/demo/program-process.ts';
import { Tutorial } from './tutorial.ts';

const CHROMIUM = '/usr/bin/chromium';

describe('the live page of a cluster', { skip: existsSync(CHROMIUM) ? false : `there is no ${CHROMIUM}` }, () => {
  const errors: string[] = [];
  let tutorial: Tutorial;
  let browser: Browser;
  let page: Page;
  let workers: ReadonlyMap<string, ProgramProcess>;

  before(async () => {
    tutorial = await Tutorial.create();
    const [director, started] = await Promise.all([
      tutorial.startDirector({ ADMIN_ADDR: '127.0.0.1:0' }),
      chromium.launch({ executablePath: CHROMIUM, args: ['--no-sandbox'] }),
    ]);
    browser = started;
    const labels = ['worker-a', 'worker-b'];
    workers = new Map(
      await Promise.all(labels.map(async (label) => [label, await tutorial.startWorker(label)] as const)),
    );
    tutorial.start('client.ts', { TASK_INTERVAL_MS: '50' });
    page = await browser.newPage();
    page.setDefaultTimeout(15_000);
    page.on('console', (message) => message.type() === 'error' && errors.push(message.text()));
    page.on('pageerror', (error) => errors.push(String(error)));
    await page.goto((await director.waitForLine(/Watch the cluster at (\S+)/))[1] ?? '');
  });

  after(async () => {
    await browser?.close();
    await tutorial?.close();
  });

  const row = (text: string): Locator => page.getByRole('row', { name: new RegExp(`^${text}`) });

  it('shows the nodes, and which of them has the calls; after that one is killed it is red, and another one has them', async () => {
    const busy = row('worker-. alive [1-9]');
    await busy.waitFor();
    const victim = (await busy.getByRole('button').textContent()) ?? '';
    const other = victim === 'worker-a' ? 'worker-b' : 'worker-a';
    workers.get(victim)?.kill('SIGKILL');
    await page
      .getByRole('status')
      .filter({ hasText: `${victim} failed` })
      .waitFor();
    await row(`${victim} failed`).waitFor();
    await row(`${other} alive [1-9]`).waitFor();
    for (const colorScheme of ['light', 'dark'] as const) {
      await page.emulateMedia({ colorScheme });
      const color = await page.evaluate<string>(
        "getComputedStyle(document.querySelector('.node.failed')).borderTopColor",
      );
      const [red = 0, green = 0] = (color.match(/\d+/g) ?? []).map(Number);
      assert.ok(red > 2 * green, `${color} in ${colorScheme} mode`);
    }
  });

  it('shows the details of a node to those who use the keyboard, and closes them', async () => {
    await row('director').getByRole('button').press('Enter');
    const details = page.getByRole('complementary', { name: 'Details of director' });
    await details.getByText('role=director').waitFor();
    await page.keyboard.press('Escape');
    await details.waitFor({ state: 'detached' });
    assert.equal(await page.evaluate('document.activeElement.textContent'), 'director');
  });

  it('shows the services of a node in its box and its details', async () => {
    await page.locator('.node.alive').getByText('ComputeService, InferenceService').waitFor();
    await row('worker-. alive').getByRole('button').click();
    await page.getByRole('complementary').getByText('Serves ComputeService, InferenceService').waitFor();
    await page.keyboard.press('Escape');
  });

  it('shows the services, and fits a phone', async () => {
    await page.setViewportSize({ width: 390, height: 844 });
    await page.locator('.services').getByText('ComputeService').waitFor();
    await page.waitForFunction('document.documentElement.scrollWidth <= innerWidth');
  });

  it('has no errors', () => {
    assert.deepEqual(errors, []);
  });
});
