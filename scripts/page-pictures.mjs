// Takes the pictures of the live page for the manual: npm run docs:pictures.
// It runs a small cluster with real calls for two minutes, as long as the charts reach back, and kills a node before the end.
import { execFileSync, fork, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { chromium } from 'playwright-core';
import { createDevelopmentAuthority } from 'rpcnet';

const WORKERS = ['llm-1', 'llm-2', 'llm-3', 'llm-4', 'llm-5', 'search-1', 'search-2'];
const VICTIM = 'llm-4';
const WIDTH = 1280;

try {
  for (const tool of ['chromium', 'pngquant']) execFileSync(tool, ['--version']);
} catch (error) {
  console.error(`${error.message}\nOn Debian: apt-get install chromium pngquant fonts-inter`);
  process.exit(1);
}

const authority = await createDevelopmentAuthority();
const programs = new Map();
const { address: seed, url } = await start('gateway-1');
const { address: other } = await start('gateway-2', seed);
await Promise.all(WORKERS.map((nodeId) => start(nodeId, seed)));
await start('clients', `${seed},${other}`);
console.log(`Watch it at ${url}`);

const browser = await chromium.launch({ executablePath: '/usr/bin/chromium', args: ['--no-sandbox'] });
const page = await browser.newPage({ viewport: { width: WIDTH, height: 1_200 }, deviceScaleFactor: 2 });
await page.goto(url);
await sleep(100_000);
programs.get(VICTIM).kill('SIGKILL');
await page.getByRole('status').filter({ hasText: VICTIM }).filter({ hasText: 'failed' }).waitFor();
await sleep(10_000);
mkdirSync('docs/images', { recursive: true });
for (const colorScheme of ['light', 'dark']) {
  await page.emulateMedia({ colorScheme });
  await sleep(1_000);
  const path = `docs/images/page-${colorScheme}.png`;
  const { y, height } = await page.locator('.events').boundingBox();
  await page.screenshot({ path, clip: { x: 0, y: 0, width: WIDTH, height: Math.ceil(y + height + 12) } });
  execFileSync('pngquant', ['--force', '--strip', '--speed=1', `--output=${path}`, path]);
  console.log(`wrote ${path}`);
}
for (const program of programs.values()) program.kill();
await takePictureOfNewProject();
await browser.close();

/** Takes the picture of the guide's first page. It needs the default ports of `npm run dev`. */
async function takePictureOfNewProject() {
  const cwd = mkdtempSync(join(tmpdir(), 'rpcnet-picture-'));
  execFileSync(process.execPath, ['dist/cli/rpcnet.js', 'init', cwd]);
  const dev = spawn(process.execPath, ['scripts/dev.js'], { cwd, stdio: 'inherit' });
  const calls = setInterval(
    () => fetch('http://127.0.0.1:8080/greet?name=Ada').then((response) => response.text(), String),
    200,
  );
  await sleep(10_000);
  const small = await browser.newPage({ viewport: { width: 1_000, height: 520 }, deviceScaleFactor: 2 });
  await small.goto('http://127.0.0.1:9700');
  await sleep(8_000);
  const path = 'docs/images/first-cluster.png';
  await small.screenshot({ path });
  execFileSync('pngquant', ['--force', '--strip', '--speed=1', `--output=${path}`, path]);
  console.log(`wrote ${path}`);
  clearInterval(calls);
  dev.kill();
  await once(dev, 'exit');
  rmSync(cwd, { recursive: true });
}

/** Starts a program of the cluster, and returns what it says when it is ready. */
async function start(nodeId, seeds = '') {
  const { cert, key } = await authority.issue({ nodeId });
  const env = { ...process.env, NODE_ID: nodeId, SEEDS: seeds, CERT: cert, KEY: key, CA: authority.cert };
  const program = fork(new URL('page-scene.mjs', import.meta.url), { env });
  programs.set(nodeId, program);
  return new Promise((resolve) => program.once('message', resolve));
}
