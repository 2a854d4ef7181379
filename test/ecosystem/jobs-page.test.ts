// The page of the template `jobs` in Chromium, with a real gateway, workers and Redis.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import {
  existsSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, beforeEach, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { JWTPayload } from 'jose';
import type { Browser, BrowserContext, Page, Route } from 'playwright-core';
import type { JobStatus } from 'rpcnet/jobs';
import { freePorts } from '../support/free-ports.ts';
import { download, launchBrowser, rowOf, upload } from './jobs-template/browser.ts';
import { Programs } from './jobs-template/programs.ts';
import { eventually, JWT_SECRET, signToken } from './jobs-template/user.ts';
import { needs } from './shell.ts';

/** A job that takes this long runs until a test ends it. */
const ENDLESS_MS = 600_000;
const QUOTA_BYTES = 2 ** 20;
const LOGIN_CHANGED = 'The upload has stopped, because the login has changed.';
const UNREACHABLE = 'The service cannot be reached.';

describe('the page of the template jobs', { skip: needs('chromium').skip || needs('redis-server').skip }, () => {
  const programs = new Programs();
  const { folder } = programs;
  let browser: Browser;
  let url: string;
  /** Each test has a user of its own. */
  let user: BrowserContext;
  let pageErrors: Error[];

  const start = (name: string, variables = ''): Promise<void> => programs.start(name, variables);
  const kill = (name: string): Promise<void> => programs.kill(name);

  async function logIn(sub: unknown, claims: JWTPayload = {}): Promise<void> {
    const value = await signToken({ sub: sub as string, name: 'Ada', ...claims });
    await user.addCookies([{ name: 'compression_login', value, url }]);
  }

  /** Returns the path of a file of zeros. */
  function createFile(name: string, bytes: number): string {
    const path = join(folder, name);
    writeFileSync(path, '');
    truncateSync(path, bytes);
    return path;
  }

  /** Submits a file with the form, and expects the page to refuse it without sending it. */
  async function expectRefusal(page: Page, bytes: number, text: string): Promise<void> {
    let uploadCount = 0;
    page.on('request', (request) => request.url().endsWith('/submit') && uploadCount++);
    await page.setInputFiles('#file', createFile(`${bytes}.bin`, bytes));
    assert.equal(await page.textContent('#file-error'), '');
    await page.getByRole('button', { name: 'Compress' }).click();
    await page.locator('#file-error').getByText(text).waitFor();
    await page.locator('.upload').waitFor({ state: 'hidden' });
    assert.equal(uploadCount, 0);
  }

  /** Returns a tab with the name "secret" in a row, an alert, the news and the file's field. */
  async function openTabWithSecrets(): Promise<Page> {
    await start('worker');
    const page = await openTab();
    const row = await upload(page, 'secret.txt');
    await page.route('**/api/download?*', (route) => route.abort(), { times: 1 });
    await row.getByRole('button', { name: 'Download' }).click();
    await page.getByText('secret.txt: The download could not start.').waitFor();
    await page.setInputFiles('#file', createFile('secret.bin', 1));
    return page;
  }

  async function expectNoSecrets(page: Page): Promise<void> {
    await eventually(async () => assert.doesNotMatch(await page.content(), /secret|Ada/));
    assert.equal(await page.inputValue('#file'), '');
  }

  async function openTab(): Promise<Page> {
    const page = await user.newPage();
    await page.goto(url);
    return page;
  }

  async function list(query = ''): Promise<JobStatus<{ name: string }>[]> {
    return (await user.request.get(`${url}/api/list?${query}`)).json();
  }

  async function post(route: string, id: string): Promise<void> {
    assert.ok((await user.request.post(`${url}/api/${route}`, { data: { id } })).ok());
  }

  /** Submits a job without the page, as another device would. */
  async function submit(name: string, text = name.repeat(100), headers = {}): Promise<string> {
    const file = { name, mimeType: 'text/plain', buffer: Buffer.from(text) };
    return (await (await user.request.post(`${url}/api/submit`, { multipart: { file }, headers })).json()).id;
  }

  before(async () => {
    programs.build();
    const [http, seed, redis] = await freePorts(3);
    url = `http://127.0.0.1:${http}`;
    const variables = `PORT=${http} SEED=127.0.0.1:${seed} REDIS_URL=redis://127.0.0.1:${redis} JWT_SECRET='${JWT_SECRET}'`;
    programs.define('redis', `redis-server --bind 127.0.0.1 --port ${redis} --appendonly yes`);
    programs.define('gateway', `env QUOTA_MIB=1 ${variables} node dist/gateway.js gateway`);
    programs.define('worker', `env QUOTA_MIB=1 ${variables} node dist/worker.js worker-1`);
    browser = await launchBrowser();
  });

  beforeEach(async () => {
    for (const name of ['redis', 'gateway']) if (!programs.get(name)) await start(name);
    user = await browser.newContext({ viewport: { width: 400, height: 800 } });
    user.setDefaultTimeout(60_000);
    pageErrors = [];
    user.on('weberror', (error) => pageErrors.push(error.error()));
    await logIn(randomUUID());
  });

  afterEach(async () => {
    for (const name of ['redis', 'gateway']) if (programs.get(name)) process.kill(programs.get(name).pid, 'SIGCONT');
    // The users share the queue. A test that ends without a login leaves no open job.
    const isLoggedIn = (await user.request.get(`${url}/api/list`)).ok();
    for (const state of isLoggedIn ? ['waiting', 'running'] : [])
      for (const { id } of await list(`state=${state}`)) await post('cancel', id);
    await user.close();
    programs.get('worker')?.terminate();
    await programs.get('worker')?.ended;
    assert.deepEqual(pageErrors, []);
  });

  after(async () => {
    await browser?.close();
    await programs.close();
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
    await beforeUpload(page, () => process.kill(programs.get('redis').pid, 'SIGSTOP'));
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
    const account = await (await user.request.get(`${url}/api/account`)).json();
    await page.route('**/api/account', (route) => route.fulfill({ json: { ...account, quotaBytes: 2 ** 30 } }));
    await beforeUpload(page, () => process.kill(programs.get('gateway').pid, 'SIGSTOP'));
    await page.setInputFiles('#file', createFile('large.txt', 50_000_000));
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
    await first.getByText('488.2 KiB').waitFor();
    await page.getByText('Ada has used 488.2 KiB of 1 MiB, and has 535.7 KiB left.').waitFor();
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

  it('keeps the focus while a keyboard removes and cancels jobs', async () => {
    for (const name of ['b.txt', 'c.txt']) await post('cancel', await submit(name));
    const page = await openTab();
    const focused = (): Promise<string> =>
      page.evaluate('document.activeElement.ariaLabel ?? document.activeElement.tagName');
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
    assert.match(head.label.name, /^job-[12]\.txt$/);
    await start('worker', `SLOW_MS=${ENDLESS_MS}`);
    await seeInAllTabs(head.label.name, 'Running on worker-1');
    await seeInAllTabs('new.txt', 'Number 19 in');
  });

  it('polls rarely without an open job, and not at all while it is hidden', async () => {
    const page = await user.newPage();
    await page.clock.install();
    // The page's own count cannot miss a request that the test has not heard of yet.
    await page.addInitScript(`window.polls = 0;
      const { fetch } = window;
      window.fetch = (url, init) => { polls += String(url).endsWith('/list'); return fetch(url, init); }`);
    await page.goto(url);
    await page.getByText('You have no jobs.').waitFor();
    const countPolls = async (seconds: number): Promise<number> => {
      await page.evaluate('polls = 0');
      for (let second = 0; second < seconds; second++) await page.clock.runFor(1_000);
      return page.evaluate('polls');
    };
    const setHidden = (value: boolean): Promise<void> =>
      page.evaluate(`Object.defineProperty(document, 'hidden', { value: ${value}, configurable: true });
        document.dispatchEvent(new Event('visibilitychange'))`);
    assert.ok((await countPolls(20)) <= 2);
    const id = await submit('a.txt');
    await page.clock.runFor(30_000);
    await rowOf(page, 'a.txt').getByText('in the queue').waitFor();
    await setHidden(true);
    assert.equal(await countPolls(40), 0);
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
    await logIn(name, { exp: 1 });
    await page.evaluate('document.querySelector(".cancel")?.click()');
    assert.equal(await page.getByRole('link', { name: 'Log in' }).getAttribute('href'), '/login');
    assert.equal(await page.locator('li').count(), 0);
    await logIn(name);
    await page.reload();
    await rowOf(page, 'a.txt').getByText('in the queue').waitFor();
  });

  it('refuses a file above the rest of the quota before sending it, until a refund makes room', async () => {
    await start('worker', `SLOW_MS=${ENDLESS_MS}`);
    const page = await openTab();
    const row = await upload(page, 'most.txt', 'x'.repeat(QUOTA_BYTES - 30_000));
    await row.getByText('Running on').waitFor();
    await expectRefusal(page, 90 * 2 ** 20, 'the rest of your quota, which is 29.2 KiB.');
    await expectRefusal(page, 30_001, 'the rest of your quota, which is 29.2 KiB.');
    await row.getByRole('button', { name: 'Cancel' }).click();
    await page.getByText('Ada has used 0 bytes of 1 MiB').waitFor();
    await page.locator('#file-error:empty').waitFor({ state: 'attached' });
  });

  it('counts the waiting jobs against the quota', async () => {
    const page = await openTab();
    await (await upload(page, 'most.txt', 'x'.repeat(QUOTA_BYTES - 100))).getByText('in the queue').waitFor();
    await expectRefusal(page, 101, 'which is 100 bytes after your waiting jobs.');
  });

  it('names the cause and the limit of every other refusal before sending the file', async () => {
    const page = await openTab();
    await expectRefusal(page, 100 * 2 ** 20 + 1, 'A file can have at most 100 MiB.');
    await expectRefusal(page, 0, 'The file is empty.');
    await Promise.all(Array.from({ length: 100 }, (_, index) => submit(`job-${index}.txt`)));
    await expectRefusal(page, 1, 'at most 100 unfinished jobs');
    const guest = await browser.newPage();
    await guest.goto(url);
    await expectRefusal(guest, 2, 'Log in, and then try again.');
    await guest.close();
  });

  it('says that crashes have ended a job, and offers Retry', async () => {
    const page = await openTab();
    const row = await upload(page, 'a.txt');
    for (let crash = 0; crash < 3; crash++) {
      await row.getByText('in the queue').waitFor();
      await start('worker', `SLOW_MS=${ENDLESS_MS}`);
      await row.getByText('Running on').waitFor();
      await kill('worker');
    }
    await row.getByText(/Failed\. Crashes .* A retry may succeed/).waitFor();
    await row.getByRole('button', { name: 'Retry' }).waitFor();
  });

  it('explains an unusable folder of results, and replaces the failed job at Retry', async () => {
    await start('worker');
    const results = join(folder, '.data/results');
    const page = await openTab();
    renameSync(results, `${results}.away`);
    writeFileSync(results, '');
    const row = await upload(page, 'a.txt');
    try {
      await row.getByText('Failed. The service could not store the result.').waitFor();
    } finally {
      rmSync(results);
      renameSync(`${results}.away`, results);
    }
    assert.match(programs.get('worker').printed, /ENOTDIR/);
    await row.getByRole('button', { name: 'Retry' }).press('Enter');
    await page.locator('li[data-state=succeeded]:focus').waitFor();
    assert.equal(await page.getByRole('button', { name: 'Retry' }).count(), 0);
    assert.equal(await download(row), 'a.txt'.repeat(100));
  });

  it('keeps a failed job whose file no longer fits the quota at Retry, until there is room', async () => {
    await start('worker');
    const results = join(folder, '.data/results');
    const page = await openTab();
    const text = 'x'.repeat(600_000);
    renameSync(results, `${results}.away`);
    writeFileSync(results, '');
    const row = await upload(page, 'a.txt', text);
    try {
      await row.getByText('Failed.').waitFor();
    } finally {
      rmSync(results);
      renameSync(`${results}.away`, results);
    }
    await kill('worker');
    const fillerId = await submit('filler.txt', text, { 'file-size': `${text.length}` });
    await start('worker', `SLOW_MS=${ENDLESS_MS}`);
    await page.reload();
    await rowOf(page, 'filler.txt').getByText('Running on').waitFor();
    await row.getByRole('button', { name: 'Retry' }).click();
    await page.getByText('a.txt: The file is larger than the rest of your quota').waitFor();
    await post('cancel', fillerId);
    await page.getByText('Ada has used 0 bytes').waitFor();
    await row.getByRole('button', { name: 'Retry' }).click();
    await row.getByText('Running on').waitFor();
  });

  it('offers no Retry for a job that would fail again', async () => {
    await submit('empty.txt', '');
    await submit('large.txt', 'x'.repeat(QUOTA_BYTES + 1));
    rmSync(findUpload(await submit('lost.txt')));
    await start('worker');
    const page = await openTab();
    await rowOf(page, 'empty.txt').getByText('Failed. The file is empty.').waitFor();
    await rowOf(page, 'large.txt').getByText('larger than the rest of your quota').waitFor();
    await rowOf(page, 'lost.txt').getByText('Upload the file again.').waitFor();
    assert.equal(await page.getByRole('button', { name: 'Retry' }).count(), 0);
  });

  it('shows no error when the reply is lost for a file that fills the quota', async () => {
    await start('worker');
    const page = await openTab();
    const text = 'x'.repeat(QUOTA_BYTES);
    // The first attempt makes its job, and its connection breaks once that job is charged.
    const loseReply = async (route: Route): Promise<void> => {
      await submit('all.txt', text, { 'idempotency-key': route.request().headers()['idempotency-key'] });
      await eventually(async () => assert.equal((await list())[0].state, 'succeeded'));
      await route.abort('connectionreset');
    };
    await page.route('**/api/submit', loseReply, { times: 1 });
    const repeated = page.waitForResponse('**/api/submit');
    const row = await upload(page, 'all.txt', text);
    assert.equal((await repeated).status(), 200);
    await page.locator('.upload').waitFor({ state: 'hidden' });
    await row.getByText('Done').waitFor();
    await page.getByText('and has 0 bytes left').waitFor();
    assert.equal(await page.textContent('#file-error'), '');
    assert.equal((await list()).length, 1);
  });

  it('says at Download that the login has expired, and keeps nothing of the user', async () => {
    const page = await openTabWithSecrets();
    await logIn('expired', { exp: 1 });
    // A poll may have removed the button already.
    await page.evaluate('document.querySelector(".download")?.click()');
    await page.getByText('Your login has expired.').waitFor();
    await expectNoSecrets(page);
  });

  it('keeps nothing of a user when another one logs in', async () => {
    const page = await openTabWithSecrets();
    await logIn(randomUUID(), { name: 'Ben' });
    await page.evaluate('dispatchEvent(new Event("focus"))');
    await page.getByText('Ben has used').waitFor();
    await expectNoSecrets(page);
  });

  it("does not put an upload that waits for an outage into the next user's account", async () => {
    const page = await openTab();
    await page.route('**/api/submit', (route) => route.abort());
    await upload(page, 'secret.txt');
    await page.locator('.upload').getByText('Reconnecting…').waitFor();
    // The page cannot learn of the next user before it repeats the upload.
    await page.route('**/api/account', (route) => route.abort());
    await logIn(`Bén ${randomUUID()} 李`, { name: 'Ben' });
    await page.unroute('**/api/submit');
    await page.locator('.upload').waitFor({ state: 'hidden' });
    assert.deepEqual(await list(), []);
    assert.equal(await page.textContent('#file-error'), LOGIN_CHANGED);
    await expectNoSecrets(page);
    await page.unroute('**/api/account');
    await (await upload(page, 'own.txt')).getByText('in the queue').waitFor();
  });

  it('says that the login has changed if Compress is pressed just after another user has logged in', async () => {
    const page = await openTab();
    await page.getByText('Ada has used').waitFor();
    await logIn(randomUUID(), { name: 'Ben' });
    await upload(page, 'secret.txt');
    await page.getByText('Ben has used').waitFor();
    assert.equal(await page.textContent('#file-error'), LOGIN_CHANGED);
    assert.deepEqual(await list(), []);
    await expectNoSecrets(page);
  });

  it('clears a tab that does not poll when the user logs out in another one', async () => {
    const hidden = await openTabWithSecrets();
    await hidden.evaluate("Object.defineProperty(document, 'hidden', { value: true })");
    await (await openTab()).getByRole('button', { name: 'Log out' }).click();
    await hidden.getByText('You are not logged in.').waitFor();
    await expectNoSecrets(hidden);
  });

  it('logs a user out, stops their upload, and keeps nothing of them', async () => {
    const page = await openTabWithSecrets();
    await limitUplink(page, 20_000);
    await page.setInputFiles('#file', createFile('secret.zip', 1_000_000));
    await page.getByRole('button', { name: 'Compress' }).click();
    await page.locator('.upload progress[value^="0."]').waitFor();
    const stopped = page.waitForEvent('requestfailed', (request) => request.url().endsWith('/submit'));
    await page.getByRole('button', { name: 'Log out' }).press('Enter');
    await stopped;
    await page.getByText('You are not logged in.').waitFor();
    await expectNoSecrets(page);
    assert.deepEqual(await user.cookies(), []);
    await page.keyboard.press('Tab');
    assert.equal(await page.evaluate('document.activeElement.textContent'), 'Log in');
  });

  it('numbers three uploads in their order while no worker lives, and starts the first one first', async () => {
    await kill('gateway');
    await start('gateway');
    const page = await openTab();
    await page.evaluate(`window.shown = [];
      new MutationObserver(() => shown.push(document.querySelector('ul').textContent.match(/Number \\d/g) ?? []))
        .observe(document.querySelector('ul'), { subtree: true, childList: true })`);
    for (const number of [1, 2, 3]) await (await upload(page, `${number}.txt`)).getByText(`Number ${number}`).waitFor();
    await start('worker', `SLOW_MS=${ENDLESS_MS}`);
    await rowOf(page, '1.txt').getByText('Running on').waitFor();
    await rowOf(page, '3.txt').getByText('Number 2').waitFor();
    for (const numbers of await page.evaluate<string[][]>('shown')) assert.equal(new Set(numbers).size, numbers.length);
  });

  it("shows no progress of a run that has died with its gateway, once the run's heartbeat is old", async () => {
    await start('worker', `SLOW_MS=${ENDLESS_MS}`);
    const page = await openTab();
    const row = await upload(page, 'a.txt');
    await row.getByText('Running on worker-1').waitFor();
    await kill('gateway');
    await row.getByText('Reconnecting…').waitFor();
    // Without a worker, any progress from now on would be the dead run's.
    await kill('worker');
    await page.evaluate(`window.shown = [];
      new MutationObserver(() => shown.push(document.querySelector('li').textContent))
        .observe(document.querySelector('li'), { subtree: true, childList: true })`);
    await sleep(HEARTBEAT_AGE_MS);
    await start('gateway');
    await page.getByText(UNREACHABLE).waitFor({ state: 'hidden' });
    assert.doesNotMatch(`${await page.evaluate('shown')}`, /Running|%/);
    await start('worker');
    await row.getByText('Done').waitFor();
  });

  it('finishes an upload whose gateway was killed, and a sweep removes the first part an hour later', async () => {
    await start('worker');
    const uploads = join(folder, '.data/uploads');
    const listFiles = (): string[] => (existsSync(uploads) ? filesIn(uploads) : []);
    const others = listFiles();
    const listOwnFiles = (): string[] => listFiles().filter((path) => !others.includes(path));
    const page = await openTab();
    const setUplink = await limitUplink(page, 50_000);
    const row = await upload(page, 'a.txt', 'x'.repeat(1_000_000));
    await eventually(() => assert.ok(statSync(listOwnFiles()[0]).size > 0));
    await kill('gateway');
    const [part] = listOwnFiles();
    utimesSync(part, 0, 0);
    await setUplink(-1);
    await start('gateway');
    assert.equal(await download(row), 'x'.repeat(1_000_000));
    await row.getByRole('button', { name: 'Remove' }).click();
    await page.getByText('You have no jobs.').waitFor();
    await eventually(() => assert.deepEqual(listOwnFiles(), []));
  });

  it('accepts a token with a numeric subject and no name', async () => {
    const id = Date.now();
    await logIn(id, { name: undefined });
    await (await openTab()).getByText(`${id} has used 0 bytes`).waitFor();
  });

  it('keeps all of a name with backslashes', async () => {
    const page = await openTab();
    await upload(page, 'back\\slash.txt');
    await rowOf(page, 'back_slash.txt').waitFor();
    await upload(page, 'end\\');
    await rowOf(page, 'end_').waitFor();
  });

  function findUpload(id: string): string {
    return filesIn(join(folder, '.data/uploads')).find((path) => path.includes(id));
  }
});

/** A status has no progress once its runner has been silent for this long. */
const HEARTBEAT_AGE_MS = 3_000;

function filesIn(folder: string): string[] {
  const entries = readdirSync(folder, { recursive: true, withFileTypes: true });
  return entries.filter((entry) => entry.isFile()).map((entry) => join(entry.parentPath, entry.name));
}

/** Calls `step` between the page's check of its next file and the upload. */
function beforeUpload(page: Page, step: () => void): Promise<unknown> {
  return page.route(
    '**/api/submit',
    (route) => {
      step();
      return route.continue();
    },
    { times: 1 },
  );
}

/** Returns a function that changes the limit. -1 lifts it. */
async function limitUplink(page: Page, bytesPerSecond: number): Promise<(limit: number) => Promise<unknown>> {
  const session = await page.context().newCDPSession(page);
  const conditions = { offline: false, latency: 0, downloadThroughput: -1 };
  const setLimit = (uploadThroughput: number): Promise<unknown> =>
    session.send('Network.emulateNetworkConditions', { ...conditions, uploadThroughput });
  await setLimit(bytesPerSecond);
  return setLimit;
}
