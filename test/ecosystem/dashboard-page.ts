// The dashboard as an operator sees it in Chromium.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import type { TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { chromium, type Page } from 'playwright-core';
import { createDevelopmentCertificates } from '../../src/transports/certs/development-certificates.ts';

const PATIENCE_MS = 120_000;
const { ca, node: certificate } = await createDevelopmentCertificates();

/**
 * Starts a process with a node and its dashboard, which ends with the test. `options` are those of
 * `joinCluster`, and the dashboard's `token`. `within` is a command that runs the process.
 */
export async function startNode(
  t: TestContext,
  options: object,
  within: readonly string[] = [],
): Promise<{ readonly address: string; readonly admin: string }> {
  const settings = JSON.stringify({ identity: { ...certificate, ca: ca.cert }, listen: '127.0.0.1:0', ...options });
  const [command, ...words] = [...within, process.execPath, join(import.meta.dirname, 'dashboard-node.mjs'), settings];
  const child = spawn(command, words);
  t.after(() => child.kill('SIGKILL'));
  const log = text(child.stderr);
  const [line] = await Promise.race([once(createInterface(child.stdout), 'line'), once(child, 'exit')]);
  if (typeof line !== 'string') assert.fail(`The node has ended:\n${await log}`);
  return JSON.parse(line);
}

/**
 * Opens a page in a browser that ends with the test. `within` is a command that runs the browser,
 * for example in a network namespace.
 */
export async function openPage(t: TestContext, url: string, within: readonly string[] = []): Promise<Page> {
  const folder = mkdtempSync(join(tmpdir(), 'chromium-'));
  t.after(() => rmSync(folder, { recursive: true }));
  const executablePath = join(folder, 'launch');
  writeFileSync(executablePath, `#!/bin/sh\nexec ${within.join(' ')} chromium "$@"\n`, { mode: 0o755 });
  const browser = await chromium.launch({ executablePath });
  t.after(() => browser.close());
  const page = await browser.newPage();
  page.setDefaultTimeout(PATIENCE_MS);
  await page.goto(url);
  return page;
}

/**
 * Waits until the headline matches, in a form such as `alive: 2 nodes, all alive`. The state `alive`
 * is green, and `failing` and `failed` are red. `meanwhile` runs before each look at the page.
 */
export async function expectHeadline(page: Page, expected: RegExp, meanwhile?: () => unknown): Promise<void> {
  const deadline = performance.now() + PATIENCE_MS;
  for (; ; await sleep(100)) {
    await meanwhile?.();
    const headline = await page
      .locator('.state[role=status]')
      .evaluate(({ classList, textContent }) => `${classList[1]}: ${textContent.replaceAll(/\s+/g, ' ').trim()}`);
    if (expected.test(headline) || performance.now() > deadline) return assert.match(headline, expected);
  }
}
