// Uploads of Chromium through nginx, whose first gateway dies after its handler has stored the file.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Browser, chromium } from 'playwright-core';
import { z } from 'zod';
import { HttpGateway } from '../../src/http.ts';
import { defineService, stream } from '../../src/index.ts';
import { RunningProgram } from '../e2e/readme-project.ts';
import { freePorts } from '../support/free-ports.ts';
import { REPOSITORY } from '../unit/docs/markdown.ts';
import { needs, shell } from './shell.ts';

const photos = defineService('Photos', { add: { input: stream(z.instanceof(Uint8Array)), output: z.int() } });
const CORS = {
  'access-control-allow-origin': '*',
  'access-control-allow-methods': 'POST, PUT',
  'access-control-allow-headers': 'Content-Type, Last-Event-ID',
};

describe("a page's upload through nginx", { skip: needs('nginx').skip || needs('chromium').skip }, () => {
  let browser: Browser;
  before(async () => {
    browser = await chromium.launch({ executablePath: shell('command -v chromium').trim() });
  });
  after(() => browser?.close());

  /** Returns how often the handler has run, and the result or the error's code that the page got. */
  async function upload(t, { isOtherOrigin = false, uploadMethod, dies = true }) {
    let runs = 0;
    const add = async (file) => {
      for await (const _ of file);
      if (++runs === 1 && dies) for (const server of servers) server.closeAllConnections();
      return runs;
    };
    const createGateway = () =>
      new HttpGateway(photos.implement({ add })).routes('/api', photos.methods, { add: true });
    const gateways = [createGateway(), createGateway()];
    const servers = gateways.map((gateway) =>
      createServer((request, response) => {
        for (const [name, value] of Object.entries(CORS)) response.setHeader(name, value);
        if (request.method === 'OPTIONS') response.end();
        else gateway.listener(request, response);
      }).listen(0, '127.0.0.1'),
    );
    t.after(() =>
      Promise.all([
        ...gateways.map((gateway) => gateway.close({ graceMs: 0 })),
        ...servers.map((server) => once(server.close(), 'close')),
      ]),
    );
    await Promise.all(servers.map((server) => once(server, 'listening')));
    const [ownOrigin, otherOrigin] = await startNginx(t, servers);
    const page = await browser.newPage();
    await page.goto(`${isOtherOrigin ? otherOrigin : ownOrigin}/browser.js`);
    const outcome = await page.evaluate(`import('/browser.js').then(({ httpClient }) =>
      httpClient('${ownOrigin}/api', ${JSON.stringify({ uploadMethod })})
        .call('add', undefined, { file: new Blob(['photo']) })
        .catch(({ code }) => code))`);
    return { runs, outcome };
  }

  it('runs twice with PUT and the default settings of nginx', async (t) => {
    assert.deepEqual(await upload(t, { uploadMethod: 'PUT' }), { runs: 2, outcome: 2 });
  });

  it('runs once by default', async (t) => {
    assert.deepEqual(await upload(t, {}), { runs: 1, outcome: 'UNAVAILABLE' });
  });

  it('runs once from another origin', async (t) => {
    assert.deepEqual(await upload(t, { isOtherOrigin: true, dies: false }), { runs: 1, outcome: 1 });
    assert.deepEqual(await upload(t, { isOtherOrigin: true }), { runs: 1, outcome: 'UNAVAILABLE' });
  });
});

/** Serves the client and the gateways at two origins, and returns those. */
async function startNginx(t, servers) {
  const folder = mkdtempSync(join(tmpdir(), 'page-uploads-'));
  const addresses = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  const paths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path ${name};`);
  const configuration = `daemon off; master_process off; pid pid; events {}
    http {
      access_log off; ${paths.join(' ')}
      types { text/javascript js; }
      upstream gateways { ${servers.map((server) => `server 127.0.0.1:${server.address().port};`).join(' ')} }
      server {
        ${addresses.map((address) => `listen ${address};`).join(' ')}
        root ${join(REPOSITORY, 'dist')};
        location /api/ { proxy_pass http://gateways; }
      }
    }`;
  writeFileSync(join(folder, 'nginx.conf'), configuration);
  const nginx = new RunningProgram(`exec nginx -p ${folder} -c nginx.conf -e stderr`, folder);
  t.after(async () => {
    nginx.kill();
    await nginx.ended;
    rmSync(folder, { recursive: true });
  });
  for (let tries = 0; !existsSync(join(folder, 'pid')); tries++)
    await sleep(tries < 600 ? 50 : assert.fail(nginx.printed));
  return addresses.map((address) => `http://${address}`);
}
