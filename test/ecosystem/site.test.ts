import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { type Browser, chromium, type Page } from 'playwright-core';
import { RunningProgram } from '../e2e/readme-project.ts';
import { freePorts } from '../support/free-ports.ts';
import { REPOSITORY } from '../unit/docs/markdown.ts';
import { hiddenObjectTypes, undescribedFunctions } from './api-page.ts';
import { needs, shell } from './shell.ts';

const API_PAGES = join(REPOSITORY, 'site/pages/api');

describe('the site of the manual', needs('chromium'), () => {
  const errors: string[] = [];
  let site: RunningProgram;
  let browser: Browser;
  let page: Page;
  let port: number;

  before(async () => {
    [port] = await freePorts(1);
    site = new RunningProgram(`PORT=${port} exec node site/build.mjs`, REPOSITORY);
    await site.waitFor(`:${port}`, 0, 600_000);
    browser = await chromium.launch({ executablePath: shell('command -v chromium').trim() });
    page = await browser.newPage({ baseURL: `http://127.0.0.1:${port}` });
    page.on('console', (message) => message.type() === 'error' && errors.push(`${page.url()}: ${message.text()}`));
    page.on('pageerror', (error) => errors.push(String(error)));
  });

  after(async () => {
    site.kill();
    await browser?.close();
  });

  it('finds a section by a search', async () => {
    await page.goto('/', { waitUntil: 'networkidle' });
    await page.getByRole('button', { name: 'Search' }).click();
    await page.getByRole('searchbox').fill('hedging');
    await page.locator('a[href="/docs/reference/retries.html#hedging"]').first().click();
    await page.waitForURL('/docs/reference/retries.html#hedging');
  });

  for (const [term, path] of [
    ['sharding', 'how-to/state'],
    ['circuit breaker', 'reference/pool'],
    ['at most once', 'reference/failures'],
    ['certificate authority', 'reference/certificates'],
  ])
    it(`lists docs/${path}.md first in a search for "${term}"`, async () => {
      await page.goto('/', { waitUntil: 'networkidle' });
      await page.getByRole('button', { name: 'Search' }).click();
      await page.getByRole('searchbox').fill(term);
      await page.locator(`.results > li:first-child a[href^="/docs/${path}.html"]`).first().waitFor();
    });

  it('lists the API page first in a search for the name of any class, and of other exports', async () => {
    const classes = apiPages().filter((file) => file.includes('/classes/'));
    assert.ok(classes.includes('rpcnet/jobs/classes/Jobs.md'), classes.join());
    const others = [
      'rpcnet/cluster/functions/joinCluster.md',
      'rpcnet/cluster/interfaces/Pool.md',
      'rpcnet/jobs/type-aliases/JobSubmitOptions.md',
      'rpcnet/variables/ERROR_CODES.md',
    ];
    await page.goto('/', { waitUntil: 'networkidle' });
    await page.getByRole('button', { name: 'Search' }).click();
    for (const file of [...classes, ...others]) {
      await page.getByRole('searchbox').fill(basename(file, '.md'));
      await page.locator(`.results > li:first-child > a[href^="/api/${file.slice(0, -3)}.html#"]`).waitFor();
    }
  });

  it('lists the manual first in a search for a word that differs from a class only in case', async () => {
    await page.goto('/', { waitUntil: 'networkidle' });
    await page.getByRole('button', { name: 'Search' }).click();
    await page.getByRole('searchbox').fill('jobs');
    await page.locator('.results > li:first-child > a[href^="/docs/"][href*="job"]').waitFor();
  });

  it('describes every function and method of every entry point', () => {
    assert.deepEqual(findInApiPages(undescribedFunctions), []);
  });

  it('shows the properties of every object type', () => {
    const declaredAsObject = [
      'rpcnet/cluster/interfaces/PickContext.md: pool',
      'rpcnet/http/classes/HttpGateway.md: document',
      'rpcnet/jobs/interfaces/JobsOptions.md: redis',
    ];
    assert.deepEqual(findInApiPages(hiddenObjectTypes).sort(), declaredAsObject);
  });

  it('shows an object type at the end of a table cell, where Markdown takes braces for attributes', async () => {
    await page.goto('/api/rpcnet/codegen/functions/watchDefinitions.html');
    const type = await page.locator('.vp-doc td').last().textContent();
    assert.match(type ?? '', /& \{\s+options: .*GenerateOptions.*\}$/);
  });

  for (const path of ['/nowhere', '/docs/guide/nowhere.html', '/docs/guide/', '/docs/nowhere.png', '/100%'])
    it(`answers ${path} with the status 404 and its own page`, async () => {
      // The browser logs the status as an error, which the shared page would record.
      const lostPage = await browser.newPage();
      const response = await lostPage.goto(`http://127.0.0.1:${port}${path}`);
      assert.equal(response?.status(), 404);
      await lostPage.getByRole('heading', { name: 'Page not found' }).waitFor();
      await lostPage.getByRole('link', { name: 'Go to the home page' }).click();
      await lostPage.getByRole('link', { name: 'Get started' }).waitFor();
      await lostPage.close();
    });

  it('serves a page without its extension, and with a query', async () => {
    for (const path of ['/docs/concepts', '/docs/concepts.html?from=chat', '/api/?from=chat'])
      assert.equal((await page.request.get(path)).status(), 200, path);
  });

  for (const [path, target, heading] of [
    ['/api', '/api/', /^API reference/],
    ['/api/rpcnet/jobs?from=chat', '/api/rpcnet/jobs/?from=chat', /^rpcnet\/jobs/],
    ['/docs/reference/jobs/#options', '/docs/reference/jobs.html#options', /^Jobs/],
    ['/docs/reference/jobs.html/', '/docs/reference/jobs.html', /^Jobs/],
  ])
    it(`redirects ${path} to its page`, async () => {
      const response = await page.goto(path, { waitUntil: 'networkidle' });
      assert.equal(response?.status(), 200);
      assert.equal(page.url(), `http://127.0.0.1:${port}${target}`);
      assert.match(await page.locator('.vp-doc h1').textContent(), heading);
    });

  for (const [term, type] of [
    ['resume', 'StreamOptions'],
    ['capacity', 'RegisterOptions'],
  ])
    it(`lists ${type} among the first five results of a search for "${term}"`, async () => {
      await page.goto('/', { waitUntil: 'networkidle' });
      await page.getByRole('button', { name: 'Search' }).click();
      await page.getByRole('searchbox').fill(term);
      const href = `/api/rpcnet/interfaces/${type}.html#${term}`;
      await page.locator(`.results > li:nth-child(-n + 5) > a[href="${href}"]`).waitFor();
    });

  it('links a call option that a doc comment names', async () => {
    await page.goto('/api/rpcnet/jobs/interfaces/JobsOptions.html', { waitUntil: 'networkidle' });
    await page.locator('.vp-doc p').getByRole('link', { name: 'resume', exact: true }).click();
    await page.waitForURL('/api/rpcnet/interfaces/StreamOptions.html#resume');
    await page.locator('h3#resume').waitFor();
  });

  it('links each page of the manual that a doc comment names', async () => {
    assert.deepEqual(
      findInApiPages((markdown) => markdown.match(/(?<!\]\(\/)docs\/[\w/-]+\.md/g) ?? []),
      [],
    );
    await page.goto('/api/rpcnet/interfaces/StreamOptions.html', { waitUntil: 'networkidle' });
    await page.locator('.vp-doc a[href="/docs/reference/retries.html"]').first().click();
    await page.waitForURL('/docs/reference/retries.html');
  });

  it('has the doc comments as reference', async () => {
    await page.goto('/api/rpcnet/cluster/');
    await page.getByRole('link', { name: 'JoinOptions', exact: true }).first().click();
    await page.getByText('How the node closes when the process receives SIGTERM').waitFor();
  });

  it('opens the API of each entry point from the sidebar', async () => {
    await page.goto('/api/rpcnet/cluster/', { waitUntil: 'networkidle' });
    const names = await page.locator('.VPSidebar a').allTextContents();
    assert.ok(names.includes('rpcnet/browser'), names.join());
    for (const name of names) {
      await page.locator('.VPSidebar').getByRole('link', { name, exact: true }).click();
      await page.locator('h1', { hasText: new RegExp(`^${name}\\s`) }).waitFor();
    }
  });

  it('offers a next page only on the pages of the sidebar', async () => {
    await page.goto('/docs/guide/1-first-cluster.html');
    assert.equal(await page.locator('.pager-link.next').count(), 1);
    await page.goto('/examples/cluster/tutorial.html');
    assert.equal(await page.locator('.pager-link.next').count(), 0);
  });

  it('listens on loopback only', needs('ss'), () => {
    const sockets = shell(`ss -Hltn sport = :${port}`).trim().split('\n');
    assert.deepEqual(
      sockets.map((line) => line.split(/\s+/)[3]),
      [`127.0.0.1:${port}`],
    );
  });

  it('has every page in its menu, and shows it on a phone without errors', async () => {
    await page.setViewportSize({ width: 390, height: 800 });
    for (const file of readdirSync(join(REPOSITORY, 'docs'), { recursive: true, encoding: 'utf8' }).filter((name) =>
      name.endsWith('.md'),
    )) {
      const path = `docs/${file.slice(0, -3)}`;
      await page.goto(`/${path}.html`);
      const menuEntries = await page.locator(`.VPSidebar a[href="/${path}.html"]`).count();
      assert.ok(menuEntries > 0, `${path} is not in the menu`);
      assert.equal(await page.evaluate('document.documentElement.scrollWidth'), 390, path);
    }
    assert.deepEqual(errors, []);
  });
});

/** The Markdown files of the API reference, which the build has written. */
function apiPages(): string[] {
  return readdirSync(API_PAGES, { recursive: true, encoding: 'utf8' }).filter((file) => file.endsWith('.md'));
}

function findInApiPages(find: (markdown: string) => string[]): string[] {
  return apiPages().flatMap((file) => {
    const names = find(readFileSync(join(API_PAGES, file), 'utf8'));
    return names.map((name) => `${file}: ${name}`);
  });
}
