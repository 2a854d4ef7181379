// docs/browser.md with the packed package: Vite builds its page, and Chromium opens the page behind
// nginx with two gateways and two workers.
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Browser, chromium } from 'playwright-core';
import { ReadmeProject } from '../e2e/readme-project.ts';
import { freePorts } from '../support/free-ports.ts';
import { filesOf } from '../support/manual-files.ts';
import { codeBlocks, readDocument, sectionOf } from '../unit/docs/markdown.ts';
import { needs, shell, TOOLS } from './shell.ts';

const WORDS = Array.from({ length: 40 }, (_, index) => `w${index}`).join(' ');

describe('the page of the manual', { skip: needs('nginx').skip || needs('chromium').skip }, () => {
  let project: ReadmeProject;
  let browser: Browser;
  let url: string;
  const [gateways, workers] = [[], []];

  before(async () => {
    project = await ReadmeProject.create();
    const [web, ...ports] = await freePorts(5);
    const [http, seeds] = [ports.slice(0, 2), ports.slice(2)].map((some) => some.map((port) => `127.0.0.1:${port}`));
    url = `http://127.0.0.1:${web}`;
    const files = filesOf('docs/browser.md', { hasContinuations: false });
    // The programs get their addresses, and print who serves the stream.
    const seedList = `seeds: ${JSON.stringify(seeds)}`;
    const change = (name, from, to) => {
      assert.ok(files.get(name).includes(from), `${name} lacks ${from}`);
      files.set(name, files.get(name).replace(from, to));
    };
    change('api.ts', "listen: '127.0.0.1:4001'", `listen: process.argv[2], ${seedList}`);
    change('api.ts', "'127.0.0.1:8080'", 'process.argv[3]');
    change('api.ts', 'generate: () => ({', "generate: () => (console.log('streams'), {");
    change('worker.ts', "seeds: ['127.0.0.1:4001']", seedList);
    change('worker.ts', 'const words', "console.log('streams'); const words");
    files.set('worker.ts', `${files.get('worker.ts')}console.log('joined');`);
    files.set('page.ts', `${files.get('page.ts')}document.body.append('END');`);
    files.set('package.json', '{ "type": "module" }');
    files.set('index.html', '<!doctype html><script type="module" src="./page.ts"></script><body></body>');
    files.set('nginx.conf', nginxConfig(web, http));
    for (const [name, code] of files) await project.write(name, code);
    await project.run(`npx rpcnet certs && npx rpcnet-gen --input . --output generated && ${TOOLS}/.bin/vite build`);
    for (const index of [0, 1]) {
      gateways.push(project.start(`exec node --import tsx api.ts ${seeds[index]} ${http[index]}`));
      workers.push(project.start('exec node --import tsx worker.ts'));
    }
    project.start(`exec nginx -p ${project.folder} -c nginx.conf -e stderr`);
    await Promise.all([
      ...gateways.map((one) => one.waitFor('listening')),
      ...workers.map((one) => one.waitFor('joined')),
    ]);
    while (!existsSync(`${project.folder}/pid`)) await sleep(50);
    browser = await chromium.launch({ executablePath: shell('command -v chromium').trim() });
  });

  after(async () => {
    await browser?.close();
    await project?.close();
  });

  it('shows every item once and in order, although its worker and then its gateway are killed', async () => {
    const page = await browser.newPage();
    const errors = [];
    page.on('pageerror', (error) => errors.push(error));
    await page.goto(`${url}/?prompt=${WORDS}`);
    const streaming = (programs) => programs.filter(({ stdout }) => stdout.includes('streams'));
    for (const [word, programs] of [
      ['w2 ', workers],
      ['w15 ', gateways],
    ]) {
      await page.waitForFunction((text) => document.body.textContent.includes(text), word);
      assert.equal(streaming(programs).length, 1);
      streaming(programs)[0].kill();
    }
    await page.getByText('END').waitFor({ timeout: 60_000 });
    assert.equal(await page.textContent('body'), `You said: ${WORDS} END`);
    assert.equal(await page.title(), `You said: ${WORDS}`);
    assert.deepEqual([streaming(workers).length, streaming(gateways).length, errors], [2, 2, []]);
  });

  it("gets clear errors for a login redirect, a proxy's page and a lost network", async () => {
    const page = await browser.newPage();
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
  const [block] = codeBlocks(sectionOf(readDocument('docs/deployment.md'), 'Behind a proxy'), 'nginx');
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
