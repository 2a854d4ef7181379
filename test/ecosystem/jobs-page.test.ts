// The page of the template `jobs` in Chromium, with a real gateway, workers and Redis.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, afterEach, before, beforeEach, describe, it } from 'node:test';
import { gunzipSync } from 'node:zlib';
import { SignJWT } from 'jose';
import { type Browser, type BrowserContext, chromium, type Locator, type Page } from 'playwright-core';
import { RunningProgram } from '../e2e/readme-project.ts';
import { freePorts } from '../support/free-ports.ts';
import { REPOSITORY } from '../unit/docs/markdown.ts';
import { needs, shell } from './shell.ts';

const SECRET = randomUUID();
/** A job that takes this long runs until a test ends it. */
const ENDLESS_MS = 600_000;
const UNREACHABLE = 'The service cannot be reached.';

describe('the page of the template jobs', { skip: needs('chromium').skip || needs('redis-server').skip }, () => {
  const folder = mkdtempSync(join(tmpdir(), 'jobs-page-'));
  const programs = new Map<string, RunningProgram>();
  const commands = new Map<string, string>();
  let browser: Browser;
  let url: string;
  /** Each test has a user of its own. */
  let user: BrowserContext;
  let pageErrors: Error[];

  async function start(name: string, variables = ''): Promise<void> {
    const program = new RunningProgram(`${variables} exec ${commands.get(name)}`, folder);
    programs.set(name, program);
    await program.waitFor(name === 'redis' ? 'Ready to accept' : 'is ready', 0, 90_000);
  }

  async function kill(name: string): Promise<void> {
    programs.get(name)?.kill();
    await programs.get(name)?.ended;
    programs.delete(name);
  }

  async function logIn(name: string, expiry = '1h'): Promise<void> {
    const claims = new SignJWT({ name: 'Ada' }).setSubject(name).setAudience('compression').setExpirationTime(expiry);
    const value = await claims.setProtectedHeader({ alg: 'HS256' }).sign(Buffer.from(SECRET));
    await user.addCookies([{ name: 'session', value, url }]);
  }

  async function openTab(): Promise<Page> {
    const page = await user.newPage();
    await page.goto(url);
    return page;
  }

  async function list(query = ''): Promise<{ id: string; state: string; label: string; position?: number }[]> {
    return (await user.request.get(`${url}/api/list?${query}`)).json();
  }

  async function post(route: string, id: string): Promise<void> {
    assert.ok((await user.request.post(`${url}/api/${route}`, { data: { id } })).ok());
  }

  /** Submits a job without the page, as another device would. */
  async function submit(name: string): Promise<string> {
    const file = { name, mimeType: 'text/plain', buffer: Buffer.from(name.repeat(100)) };
    return (await (await user.request.post(`${url}/api/submit`, { multipart: { file } })).json()).id;
  }

  before(async () => {
    createProject(folder);
    const [http, seed, redis] = await freePorts(3);
    url = `http://127.0.0.1:${http}`;
    const variables = `PORT=${http} SEED=127.0.0.1:${seed} REDIS_URL=redis://127.0.0.1:${redis} JWT_SECRET=${SECRET}`;
    commands.set('redis', `redis-server --bind 127.0.0.1 --port ${redis} --appendonly yes`);
    commands.set('gateway', `env ${variables} QUOTA_MIB=1 node dist/gateway.js gateway`);
    commands.set('worker', `env ${variables} QUOTA_MIB=1 node dist/worker.js worker-1`);
    browser = await chromium.launch({ executablePath: shell('command -v chromium').trim() });
  });

  beforeEach(async () => {
    for (const name of ['redis', 'gateway']) if (!programs.has(name)) await start(name);
    user = await browser.newContext({ viewport: { width: 400, height: 800 } });
    user.setDefaultTimeout(60_000);
    pageErrors = [];
    user.on('weberror', (error) => pageErrors.push(error.error()));
    await logIn(randomUUID());
  });

  afterEach(async () => {
    for (const name of ['redis', 'gateway']) if (programs.has(name)) process.kill(programs.get(name).pid, 'SIGCONT');
    // The users share the queue.
    for (const state of ['waiting', 'running'])
      for (const { id } of await list(`state=${state}`)) await post('cancel', id);
    await user.close();
    programs.get('worker')?.terminate();
    await programs.get('worker')?.ended;
    assert.deepEqual(pageErrors, []);
  });

  after(async () => {
    await browser?.close();
    for (const name of [...programs.keys()]) await kill(name);
    rmSync(folder, { recursive: true, force: true });
  });

  it('shows a job as waiting, without progress, while its worker is dead', async () => {
    await start('worker', `SLOW_MS=${ENDLESS_MS}`);
    const page = await openTab();
    const row = await upload(page, 'a.txt');
    await row.getByText('Running on worker-1').waitFor();
    await kill('worker');
    await row.getByText('Number 1 in the queue').waitFor();
    assert.doesNotMatch(await row.textContent(), /%/);
    await page.reload();
    await row.getByText('Number 1 in the queue').waitFor();
    await start('worker');
    assert.equal(await download(row), 'a.txt'.repeat(100));
  });

  it('cancels the job if Cancel is pressed just after the upload', async () => {
    const page = await openTab();
    // The gateway gets the whole file, and cannot respond until Redis does.
    process.kill(programs.get('redis').pid, 'SIGSTOP');
    const row = await upload(page, 'a.txt');
    await page
      .locator('.upload')
      .getByText(/Saving…|Reconnecting…/)
      .waitFor();
    await page.getByRole('button', { name: 'Cancel the upload' }).click();
    await page.getByText('Cancelling…').waitFor();
    process.kill(programs.get('redis').pid, 'SIGCONT');
    await row.getByText('Cancelled').waitFor();
    assert.deepEqual(
      (await list()).map(({ state }) => state),
      ['cancelled'],
    );
  });

  for (const victim of ['gateway', 'redis']) {
    it(`repeats Cancel until the ${victim} is back`, async () => {
      const page = await openTab();
      const row = await upload(page, 'a.txt');
      await row.getByText('in the queue').waitFor();
      await kill(victim);
      const failure = victim === 'gateway' ? 'requestfailed' : 'requestfinished';
      const failed = page.waitForEvent(failure, (request) => request.url().endsWith('/cancel'));
      await row.getByRole('button', { name: 'Cancel' }).click();
      await failed;
      assert.equal(await row.locator('.state').textContent(), 'Cancelling…');
      await start(victim);
      await row.getByText('Cancelled').waitFor();
      assert.equal((await list())[0].state, 'cancelled');
      assert.equal(await page.locator('.alert').textContent(), '');
    });
  }

  it('lists the jobs and finishes an upload once the gateway is back, in a tab that opened without it', async () => {
    await submit('old.txt');
    const page = await user.newPage();
    // The gateway serves the page too, so it dies between the page and the first list.
    await page.route('**/api/list', (route) => kill('gateway').then(() => route.continue()), { times: 1 });
    await page.goto(url);
    await page.getByText(UNREACHABLE).waitFor();
    const row = await upload(page, 'new.txt');
    await page.locator('.upload').getByText('Reconnecting…').waitFor();
    await start('gateway');
    await rowOf(page, 'old.txt').getByText('Number 1 in the queue').waitFor();
    await row.getByText('Number 2 in the queue').waitFor();
    assert.equal(await page.getByText(UNREACHABLE).count(), 0);
  });

  it('warns before a tab closes during an upload, and the next tab names the job that exists', async () => {
    await submit('old.txt');
    const page = await openTab();
    await rowOf(page, 'old.txt').waitFor();
    // The file exceeds the buffers of the sockets, so its upload stalls while the gateway is frozen.
    writeFileSync(join(folder, 'large.txt'), Buffer.alloc(50_000_000));
    process.kill(programs.get('gateway').pid, 'SIGSTOP');
    await page.setInputFiles('#file', join(folder, 'large.txt'));
    await page.getByRole('button', { name: 'Compress' }).click();
    await page.locator('.upload progress[value^="0."]').waitFor();
    const [dialog] = await Promise.all([page.waitForEvent('dialog'), page.close({ runBeforeUnload: true })]);
    assert.equal(dialog.type(), 'beforeunload');
    await Promise.all([page.waitForEvent('close'), dialog.accept()]);
    process.kill(programs.get('gateway').pid, 'SIGCONT');
    const tab = await openTab();
    await rowOf(tab, 'old.txt').waitFor();
    assert.deepEqual(await tab.locator('li h3').allTextContents(), ['old.txt']);
  });

  it('offers an earlier result beside a newer job, shows names as text, and shows the quota', async () => {
    await start('worker');
    const page = await openTab();
    const first = await upload(page, '<img src=x>.txt', 'x'.repeat(500_000));
    await first.getByText('Done').waitFor();
    await (await upload(page, 'b.txt', 'b')).getByText('Done').waitFor();
    assert.equal(await download(first), 'x'.repeat(500_000));
    assert.equal(await page.locator('img').count(), 0);
    await page.getByText('Ada has used 0.5 MiB of 1 MiB.').waitFor();
  });

  it('says that a download has expired, and stays on the page', async () => {
    await start('worker');
    const page = await openTab();
    const row = await upload(page, 'a.txt');
    await row.getByText('Done').waitFor();
    const [{ id }] = await list();
    await page.route('**/api/download?*', (route) => post('remove', id).then(() => route.continue()));
    await row.getByRole('button', { name: 'Download' }).click();
    await page.getByText('a.txt: The result has expired.').waitFor();
    await page.getByText('You have no jobs.').waitFor();
    assert.equal(page.url(), `${url}/`);
  });

  it('keeps the focus while a keyboard retries, removes and cancels jobs', async () => {
    await start('worker', `SLOW_MS=${ENDLESS_MS}`);
    const page = await openTab();
    const focused = (): Promise<string> =>
      page.evaluate('document.activeElement.ariaLabel ?? document.activeElement.tagName');
    await (await upload(page, 'empty.txt', '')).getByText('Failed. The file is empty.').waitFor();
    await page.getByRole('button', { name: 'Retry' }).press('Enter');
    await page.getByText('Failed. The file is empty.').nth(1).waitFor();
    await page.locator('li:first-child:focus').waitFor();
    for (const left of [1, 0]) {
      await page.getByRole('button', { name: 'Remove' }).last().press('Enter');
      await page.locator('li').nth(left).waitFor({ state: 'detached' });
      assert.equal(await focused(), left > 0 ? 'LI' : 'H2');
    }
    const row = await upload(page, 'a.txt');
    await row.getByRole('button', { name: 'Cancel' }).press('Enter');
    await row.getByText('Cancelled').waitFor();
    await page.keyboard.press('Tab');
    assert.equal(await focused(), 'Remove a.txt');
    assert.equal(await page.locator('.jobs .news').textContent(), 'a.txt: Cancelled');
  });

  it('uploads, cancels and stays current with 20 open jobs in three tabs', async () => {
    for (let index = 1; index <= 20; index++) await submit(`job-${index}.txt`);
    const tabs = [await openTab(), await openTab(), await openTab()];
    const seeInAllTabs = (name: string, text: string) =>
      Promise.all(tabs.map((tab) => rowOf(tab, name).getByText(text).waitFor()));
    await seeInAllTabs('job-20.txt', 'Number 20 in');
    await upload(tabs[2], 'new.txt');
    await seeInAllTabs('new.txt', 'Number 21 in');
    await tabs[1].getByRole('button', { name: 'Cancel job-10.txt' }).click();
    await seeInAllTabs('job-10.txt', 'Cancelled');
    // The gateway may have tried to send job-1 to the previous test's worker, which has ended.
    // In that case, job-1 has gone back into the queue behind job-2.
    const head = (await list()).find(({ position }) => position === 1);
    assert.match(head.label, /^job-[12]\.txt$/);
    await start('worker', `SLOW_MS=${ENDLESS_MS}`);
    await seeInAllTabs(head.label, 'Running on worker-1');
    await seeInAllTabs('new.txt', 'Number 19 in');
  });

  it('closes the streams of a hidden tab, and catches up when the tab is shown', async () => {
    const id = await submit('a.txt');
    const page = await user.newPage();
    await Promise.all([page.waitForResponse('**/api/follow'), page.goto(url)]);
    const setHidden = (value: boolean): Promise<void> =>
      page.evaluate(`Object.defineProperty(document, 'hidden', { value: ${value}, configurable: true });
        document.dispatchEvent(new Event('visibilitychange'))`);
    const closed = page.waitForEvent('requestfailed', (request) => request.url().endsWith('/follow'));
    await Promise.all([closed, setHidden(true)]);
    await post('cancel', id);
    await setHidden(false);
    await rowOf(page, 'a.txt').getByText('Cancelled').waitFor();
  });

  it('shows more than a hundred jobs', async () => {
    for (let index = 0; index <= 100; index++) await post('cancel', await submit(`job-${index}.txt`));
    const page = await openTab();
    await page.getByRole('button', { name: 'Show older jobs' }).press('Enter');
    await rowOf(page, 'job-0.txt').waitFor();
    assert.equal(await page.locator('li').count(), 101);
    assert.equal(await page.evaluate('document.activeElement.querySelector("h3").textContent'), 'job-0.txt');
  });

  it('links to the login once it has expired, and does not claim to have cancelled', async () => {
    const name = randomUUID();
    await logIn(name);
    await submit('a.txt');
    const page = await openTab();
    await rowOf(page, 'a.txt').getByText('in the queue').waitFor();
    await logIn(name, '1h ago');
    await page.evaluate('document.querySelector(".cancel")?.click()');
    assert.equal(await page.getByRole('link', { name: 'Log in' }).getAttribute('href'), '/login');
    assert.equal(await page.locator('li').count(), 0);
    await logIn(name);
    await page.reload();
    await rowOf(page, 'a.txt').getByText('in the queue').waitFor();
  });
});

/** Builds the project that `rpcnet init` writes, with links to the packages of this checkout. */
function createProject(folder: string): void {
  for (const name of ['shared', 'jobs']) cpSync(join(REPOSITORY, 'templates', name), folder, { recursive: true });
  mkdirSync(join(folder, 'node_modules'));
  symlinkSync(REPOSITORY, join(folder, 'node_modules/rpcnet'));
  for (const name of ['@types', 'ioredis', 'jose'])
    symlinkSync(join(REPOSITORY, 'node_modules', name), join(folder, 'node_modules', name));
  shell(`node ${REPOSITORY}/dist/cli/rpcnet.js certs && node ${REPOSITORY}/dist/cli/rpcnet-gen.js --input src`, folder);
  shell(`export PATH="${REPOSITORY}/node_modules/.bin:$PATH" && tsc && npm run build:page`, folder);
}

/** Submits a file with the page's form, and returns the row that its job will have. */
async function upload(page: Page, name: string, text = name.repeat(100)): Promise<Locator> {
  await page.locator('.upload').waitFor({ state: 'hidden' });
  await page.setInputFiles('#file', { name, mimeType: 'text/plain', buffer: Buffer.from(text) });
  await page.getByRole('button', { name: 'Compress' }).click();
  return rowOf(page, name);
}

function rowOf(page: Page, name: string): Locator {
  return page.locator('li', { has: page.getByRole('heading', { name, exact: true }) });
}

async function download(row: Locator): Promise<string> {
  const button = row.getByRole('button', { name: 'Download' });
  const [saved] = await Promise.all([row.page().waitForEvent('download'), button.click()]);
  return gunzipSync(readFileSync(await saved.path())).toString();
}
