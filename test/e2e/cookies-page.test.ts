// A login with the route option `cookies`, in Chromium.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { after, before, describe, it } from 'node:test';
import { chromium } from 'playwright-core';
import { z } from 'zod';
import { HttpGateway } from '../../src/http.ts';
import { defineService } from '../../src/index.ts';
import { needs, shell } from '../ecosystem/shell.ts';

const accounts = defineService('Accounts', {
  login: { input: z.object({ name: z.string() }) },
  logout: {},
  whoAmI: { output: z.string(), safe: true },
});
const service = accounts.implement({
  login({ name }, context) {
    context.setResponseMetadata({
      'set-cookie': `session=${encodeURIComponent(name)}; HttpOnly; SameSite=Lax; Path=/`,
      'set-cookie.theme': 'theme=dark; Path=/',
    });
  },
  logout: (context) => context.setResponseMetadata({ 'set-cookie': 'session=; Max-Age=0; Path=/' }),
  whoAmI: ({ user }) => user.id,
});

function authenticate({ headers }) {
  const session = /(?:^|; )session=([^;]+)/.exec(headers.cookie ?? '')?.[1];
  return session && { user: { id: decodeURIComponent(session) } };
}

/** Serves `gateway.fetch`, as a framework with web standards does. */
async function serveFetch(t, gateway): Promise<string> {
  const server = createServer(async (request, response) => {
    const { method, headers, url } = request;
    const body = method === 'POST' ? Buffer.concat(await request.toArray()) : undefined;
    const result = await gateway.fetch(new Request(`http://${headers.host}${url}`, { method, headers, body }));
    response.writeHead(result.status, [...result.headers].flat()).end(await result.text());
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return `127.0.0.1:${server.address().port}`;
}

describe('a login with cookies in a browser', needs('chromium'), () => {
  let browser: Awaited<ReturnType<typeof chromium.launch>>;
  before(async () => {
    browser = await chromium.launch({ executablePath: shell('command -v chromium').trim() });
  });
  after(() => browser?.close());

  for (const [how, serve] of Object.entries({
    listen: (_t, gateway) => gateway.listen('127.0.0.1:0'),
    'gateway.fetch': serveFetch,
  }))
    it(`lasts until the logout, and hides the session from scripts, with ${how}`, async (t) => {
      const routes = { login: { public: true, cookies: true }, logout: { cookies: true }, whoAmI: true };
      const gateway = new HttpGateway(service, { authenticate }).routes('/', accounts.methods, routes);
      t.after(() => gateway.close({ graceMs: 0 }));
      const page = await browser.newPage();
      await page.goto(`http://${await serve(t, gateway)}/whoAmI`);
      const steps = await page.evaluate(`(async () => {
        const post = (path, body) => fetch(path, { method: 'POST', headers: { 'content-type': 'application/json' }, body });
        const whoAmI = async () => fetch('/whoAmI').then((response) => (response.ok ? response.json() : response.status));
        const before = await whoAmI();
        await post('/login', '{"name":"Jörg; Path=/x"}');
        const during = [await whoAmI(), document.cookie];
        await post('/logout');
        return [before, ...during, await whoAmI()];
      })()`);
      assert.deepEqual(steps, [401, 'Jörg; Path=/x', 'theme=dark', 401]);
    });
});
