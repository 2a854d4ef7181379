// The pages of the README and of docs/how-to/browser.md with the packed package: Vite builds each page, and
// Chromium opens it behind nginx with two gateways and two workers.
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { chromium } from 'playwright-core';
import { ReadmeProject } from '../e2e/readme-project.ts';
import { freePorts } from '../support/free-ports.ts';
import { filesOf } from '../support/manual-files.ts';
import { codeBlocks, readDocument, sectionOf } from '../unit/docs/markdown.ts';
import { needs, shell, TOOLS } from './shell.ts';

const WORDS = Array.from({ length: 40 }, (_, index) => `w${index}`).join(' ');

const NEEDS_PROGRAMS = { skip: needs('nginx').skip || needs('chromium').skip };

/** Reads the files of a page of the manual. `change` replaces a text that must be in a file. */
function editableFilesOf(page) {
  const files = filesOf(page, { hasContinuations: false });
  const change = (name, from, to) => {
    assert.ok(files.get(name).includes(from), `${name} lacks ${from}`);
    files.set(name, files.get(name).replace(from, to));
  };
  return { files, change };
}

/**
 * Starts `api.ts` and `worker.ts` twice each, and opens a browser. Both programs must print
 * "streams" when they serve a stream.
 */
async function startSite(t, { files, change }) {
  const project = await ReadmeProject.create();
  t.after(() => project.close());
  const [web, ...ports] = await freePorts(5);
  const [http, seeds] = [ports.slice(0, 2), ports.slice(2)].map((some) => some.map((port) => `127.0.0.1:${port}`));
  const seedList = `seeds: ${JSON.stringify(seeds)}`;
  change('api.ts', "listen: '127.0.0.1:4001'", `listen: process.argv[2], ${seedList}`);
  change('api.ts', "'127.0.0.1:8080'", 'process.argv[3]');
  change('worker.ts', "seeds: ['127.0.0.1:4001']", seedList);
  files.set('worker.ts', `${files.get('worker.ts')}console.log('joined');`);
  files.set('end.ts', "import './page.ts'; document.body.append('END');");
  files.set('package.json', '{ "type": "module" }');
  files.set('index.html', '<!doctype html><script type="module" src="./end.ts"></script><body></body>');
  files.set('nginx.conf', nginxConfig(web, http));
  for (const [name, code] of files) await project.write(name, code);
  await project.run(`npx rpcnet certs && npx rpcnet-gen --input . --output generated && ${TOOLS}/.bin/vite build`);
  const gateways = [0, 1].map((index) => project.start(`exec node --import tsx api.ts ${seeds[index]} ${http[index]}`));
  const workers = [0, 1].map(() => project.start('exec node --import tsx worker.ts'));
  project.start(`exec nginx -p ${project.folder} -c nginx.conf -e stderr`);
  await Promise.all([
    ...gateways.map((one) => one.waitFor('listening')),
    ...workers.map((one) => one.waitFor('joined')),
  ]);
  while (!existsSync(`${project.folder}/pid`)) await sleep(50);
  return { url: `http://127.0.0.1:${web}`, gateways, workers, page: await openPage(t) };
}

async function openPage(t) {
  const browser = await chromium.launch({ executablePath: shell('command -v chromium').trim() });
  t.after(() => browser.close());
  return browser.newPage();
}

/** Kills the stream's worker when the page shows the first text, and its gateway at the second. */
async function readWithKills({ url, page, gateways, workers }, path, [firstText, secondText]) {
  const errors = [];
  page.on('pageerror', (error) => errors.push(error));
  await page.goto(url + path, { waitUntil: 'commit' });
  for (const [text, programs] of [
    [firstText, workers],
    [secondText, gateways],
  ]) {
    await page.waitForFunction((shown) => document.body?.textContent.includes(shown), text);
    // A page that resumes after its worker's death may have reached the other gateway too.
    const lastStartOf = ({ printed }) => Number([...printed.matchAll(/streams (\d+)/g)].at(-1)?.[1] ?? 0);
    programs.toSorted((a, b) => lastStartOf(b) - lastStartOf(a))[0].kill();
  }
  await page.getByText('END').waitFor({ timeout: 60_000 });
  // The handler has run once at the start, and once more after each kill.
  assert.deepEqual([workers.flatMap(({ printed }) => printed.match(/streams/g) ?? []).length, errors], [3, []]);
  return page.textContent('body');
}

const PRINT_START = "console.log('streams', String(Date.now()))";

function filesOfBrowserPage(routeOptions = '{}') {
  const editable = editableFilesOf('docs/how-to/browser.md');
  editable.change('api.ts', 'generate: true', `generate: () => (${PRINT_START}, ${routeOptions})`);
  editable.change('worker.ts', 'const words', `${PRINT_START}; const words`);
  return editable;
}

describe('a page whose worker and then whose gateway are killed', NEEDS_PROGRAMS, () => {
  it('shows every letter once, with the code of the README and a plain route', async (t) => {
    const editable = editableFilesOf('docs/how-to/resuming.md');
    const { files, change } = editable;
    files.set('page.ts', codeBlocks(sectionOf(readDocument('README.md'), 'Types and streams in a web page'), 'ts')[0]);
    files.set('worker.ts', files.get('model.ts'));
    change('worker.ts', 'const rest', `${PRINT_START}; const rest`);
    // The README leaves the gateway to docs/how-to/browser.md.
    files.set(
      'api.ts',
      editableFilesOf('docs/how-to/browser.md').files.get('api.ts').replaceAll('inference', 'completion'),
    );
    change('api.ts', 'complete: true,\n  generate: true', `complete: () => (${PRINT_START}, {})`);
    const text = await readWithKills(await startSite(t, editable), '/', ['You a', 'You asked: Why']);
    assert.equal(text, 'You asked: Why is the sky blue?END');
  });

  it('shows every word once, with the code of docs/how-to/browser.md', async (t) => {
    const site = await startSite(t, filesOfBrowserPage());
    assert.equal(await readWithKills(site, `/?prompt=${WORDS}`, ['w2 ', 'w15 ']), `You said: ${WORDS} END`);
    assert.equal(await site.page.title(), `You said: ${WORDS}`);
  });

  it('shows every word once, if only the route passes resume', async (t) => {
    const resume = 'resume: (request, last) => ({ ...request, after: last.index }),';
    const editable = filesOfBrowserPage(`{ ${resume} }`);
    editable.change('page.ts', resume, '');
    const site = await startSite(t, editable);
    assert.equal(await readWithKills(site, `/?prompt=${WORDS}`, ['w2 ', 'w15 ']), `You said: ${WORDS} END`);
  });
});

describe('a call of a page', NEEDS_PROGRAMS, () => {
  it("gets clear errors for a login redirect, a proxy's page and a lost network", async (t) => {
    const { page, url } = await startSite(t, filesOfBrowserPage());
    await page.goto(`${url}/client/browser.js`);
    const failureAt = (path) =>
      page.evaluate(`import('/client/browser.js').then(({ httpClient }) => {
        window.call = (path) => httpClient(path).call('a').catch(({ code, message }) => code + ' ' + message);
        return call('${path}');
      })`);
    assert.match(await failureAt('/private'), /^UNAUTHENTICATED \/private\/a redirects/);
    assert.match(await failureAt('/down'), /^UNAVAILABLE .*502 with text\/html/);
    await page.context().setOffline(true);
    assert.match(await page.evaluate("call('/api')"), /^UNAVAILABLE .*failed or was lost/);
  });
});

/** The location of the manual's block, in front of two gateways. */
function nginxConfig(port: number, gateways: readonly string[]): string {
  const [block] = codeBlocks(readDocument('docs/how-to/proxy.md'), 'nginx');
  const location = /location \/ (\{[^}]*\})/.exec(block)[1].replace('127.0.0.1:8080', 'gateways');
  const paths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path ${name};`);
  return `daemon off; master_process off; pid pid; events {}
    http {
      access_log off; ${paths.join(' ')}
      types { text/html html; text/javascript js; }
      upstream gateways { ${gateways.map((address) => `server ${address};`).join(' ')} }
      server {
        listen 127.0.0.1:${port};
        root dist;
        location /api/ ${location}
        location /client/ { alias node_modules/rpcnet/dist/; }
        location /private/ { return 302 /login; }
        location /down/ { return 502; }
      }
    }`;
}
