import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { chromium } from 'playwright-core';
import { freePorts } from '../support/free-ports.ts';
import { GUIDE_PAGES, GuideReader } from '../support/guide-reader.ts';
import { needs, shell, TOOLS } from './shell.ts';

describe("the guide's web page", needs('chromium'), () => {
  it('greets, and counts to 20 although the worker of its stream is killed', async (t) => {
    const reader = await GuideReader.create();
    t.after(() => reader.project.close());
    for (const page of GUIDE_PAGES.slice(0, 6)) await reader.follow(page);
    const [port] = await freePorts(1);
    await reader.project
      .start(`cd hello && ${TOOLS}/.bin/vite page --host 127.0.0.1 --port ${port}`)
      .waitFor('ready in');
    const browser = await chromium.launch({ executablePath: shell('command -v chromium').trim() });
    t.after(() => browser.close());
    const page = await browser.newPage();
    await page.addInitScript(RECORD_WORKER);
    await page.goto(`http://127.0.0.1:${port}`, { waitUntil: 'commit' });
    await page.getByText(' 1 2').waitFor({ timeout: 60_000 });
    process.kill(reader.processOf(await page.evaluate('window.streamingWorker')), 'SIGKILL');
    await page.getByText(' 19 20').waitFor({ timeout: 60_000 });
    const numbers = Array.from({ length: 20 }, (_, index) => index + 1).join(' ');
    assert.match(await page.textContent('body'), new RegExp(`^\\s*Hi, Ada! This is worker-[12]\\. ${numbers}$`));
  });
});

/** The page shows only the numbers, so this notes the worker that each item names. */
const RECORD_WORKER = `const { parse } = JSON;
  JSON.parse = (text, ...rest) => {
    window.streamingWorker = /"workerId":"(.+?)"/.exec(text)?.[1] ?? window.streamingWorker;
    return parse(text, ...rest);
  };`;
