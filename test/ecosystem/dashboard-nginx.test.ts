import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { freePorts } from '../support/free-ports.ts';
import { expectHeadline, openPage, startNode } from './dashboard-page.ts';
import { runNginx } from './nginx.ts';
import { needs } from './shell.ts';

const TOKEN = 'the-token-of-this-dashboard';
const SETTINGS = {
  'its defaults': '',
  // If nginx buffered the stream, no event would leave these buffers before the test ends.
  'large buffers': 'proxy_buffer_size 8m; proxy_buffers 4 8m;',
};

describe('the dashboard behind nginx', { skip: needs('nginx').skip || needs('chromium').skip }, () => {
  for (const [title, settings] of Object.entries(SETTINGS))
    it(`asks for its token and stays live under a path prefix, with ${title}`, async (t) => {
      const { address, admin } = await startNode(t, { seeds: [], token: TOKEN });
      const [port] = await freePorts(1);
      const location = `location /cluster/ { proxy_pass http://${admin}/; ${settings} }`;
      await runNginx(t, `server { listen 127.0.0.1:${port}; ${location} }`);
      const url = `http://127.0.0.1:${port}/cluster/`;
      assert.equal((await fetch(`${url}api/stream`)).status, 401);

      const page = await openPage(t, url);
      await page.getByLabel('Token of this page').fill(TOKEN);
      await page.keyboard.press('Enter');
      await expectHeadline(page, /^alive: 1 node, alive/);

      await startNode(t, { seeds: [address] });
      await expectHeadline(page, /^alive: 2 nodes, all alive/);
    });
});
