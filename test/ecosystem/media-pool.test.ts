// examples/media-pool as its README starts it, with real Redis, ffmpeg and FastAPI, and its page in Chromium.
import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Browser, chromium, type Page } from 'playwright-core';
import { RunningProgram } from '../e2e/readme-project.ts';
import { freePorts } from '../support/free-ports.ts';
import { REPOSITORY, readDocument } from '../unit/docs/markdown.ts';
import { needs, shell, TOOLS } from './shell.ts';

const EXAMPLE = join(REPOSITORY, 'examples/media-pool');
const RPCNET = `node ${join(REPOSITORY, 'dist/cli/rpcnet.js')}`;
const FRAMES = 150;
const UNSUPPORTED = 'Choose another file. The file is damaged, or its format is not supported.';

describe('examples/media-pool', {
  skip: needs('ffmpeg').skip || needs('uvicorn').skip || needs('chromium').skip || needs('redis-server').skip,
}, () => {
  const folder = mkdtempSync(join(tmpdir(), 'media-pool-'));
  const programs = new Map<string, RunningProgram>();
  let browser: Browser;
  let url: string;
  let startGateway: () => Promise<void>;
  let startWorker: (name: string) => Promise<void>;

  async function start(name: string, command: string, isReady: string): Promise<void> {
    const program = new RunningProgram(`TMPDIR=${folder} READ_RATE=2 exec ${command}`, folder);
    programs.set(name, program);
    for (let tries = 0; !program.printed.includes(isReady); tries++) {
      assert.ok(tries < 600, `${command}\n${program.printed}`);
      await sleep(100);
    }
  }

  async function submit(output, file, prepare = async (_page) => {}): Promise<Page> {
    // Each context has its own cookie, so each page is another tenant.
    const page = await (await browser.newContext()).newPage();
    await page.goto(url);
    await prepare(page);
    await page.selectOption('select', output);
    await page.setInputFiles('#file', join(folder, file));
    await page.click('#start');
    return page;
  }

  async function download(page: Page): Promise<string> {
    await page.getByText('Download').waitFor({ timeout: 90_000 });
    const [saved] = await Promise.all([page.waitForEvent('download'), page.getByText('Download').click()]);
    const path = join(folder, 'downloads', saved.suggestedFilename());
    await saved.saveAs(path);
    return path;
  }

  async function kill(...names: string[]): Promise<void> {
    const victims = names.map((name) => programs.get(name) ?? assert.fail(`There is no program "${name}"`));
    for (const victim of victims) victim.kill();
    await Promise.all(victims.map(({ ended }) => ended));
  }

  before(async () => {
    shell(`${RPCNET} certs`, folder);
    shell(`ffmpeg -f lavfi -i testsrc=rate=25 -f lavfi -i sine -t ${FRAMES / 25} -preset ultrafast film.mp4`, folder);
    const [http, seed, python, web, redis] = await freePorts(5);
    url = `http://127.0.0.1:${web}`;
    const vite = (command) => `${TOOLS}/.bin/vite ${command} ${EXAMPLE}/page --outDir ${folder}/page`;
    shell(vite('build'));
    await start('vite', `env GATEWAY=http://127.0.0.1:${http} ${vite('preview')} --port ${web}`, 'Local');
    const node = `node --import ${import.meta.resolve('tsx')} ${EXAMPLE}`;
    const durable = '--appendonly yes --appendfsync always';
    await start('redis', `redis-server --bind 127.0.0.1 --port ${redis} ${durable}`, 'Ready to accept');
    const gateway = `env REDIS_URL=redis://127.0.0.1:${redis} ${node}/gateway.ts ${http} 127.0.0.1:${seed}`;
    startGateway = () => start('gateway', gateway, 'listening');
    startWorker = (name) => start(name, `${node}/worker.ts ${name} 127.0.0.1:${seed}`, 'is ready');
    await startGateway();
    await start(
      'python',
      `env PYTHONDONTWRITEBYTECODE=1 uvicorn waveform:app --app-dir ${EXAMPLE} --port ${python}`,
      'running on',
    );
    await Promise.all([
      ...['worker-1', 'worker-2'].map(startWorker),
      start(
        'expose',
        `${RPCNET} expose http://127.0.0.1:${python} --seed 127.0.0.1:${seed} --health /health --idempotent /waveform`,
        'the server is ready',
      ),
    ]);
    browser = await chromium.launch({ executablePath: shell('command -v chromium').trim() });
  });

  after(async () => {
    await browser?.close();
    for (const program of programs.values()) program.kill();
    await Promise.all([...programs.values()].map(({ ended }) => ended));
    rmSync(folder, { recursive: true, force: true });
  });

  it('has Python draw the sound that ffmpeg extracted', async () => {
    const path = await download(await submit('svg', 'film.mp4'));
    assert.equal(basename(path), 'film.svg');
    // The sine of ffmpeg has an eighth of the full height.
    assert.equal(readFileSync(path, 'utf8').match(/M\d+ 27v6/g)?.length, 200);
  });

  it('refuses a file that is no video, and lists the formats that it takes', async () => {
    writeFileSync(join(folder, 'text.mp4'), 'no video');
    const page = await submit('mp4', 'text.mp4');
    await page.locator('#file-error').getByText(UNSUPPORTED).waitFor();
    await page.getByText(/^MP4, .*MPEG-TS/).waitFor();
  });

  it('refuses a video in a format that it does not list', async () => {
    shell('ffmpeg -i film.mp4 -c copy film.flv', folder);
    await (await submit('mp4', 'film.flv')).locator('#file-error').getByText(UNSUPPORTED).waitFor();
  });

  it('shows what ffmpeg says of a video that lacks the sound to extract', async () => {
    shell('ffmpeg -i film.mp4 -c copy -an silent.mp4', folder);
    await (await submit('mp3', 'silent.mp4')).locator('#file-error').getByText('ffmpeg made no mp3').waitFor();
  });

  it('converts an MPEG-TS video, and names the download after it', async () => {
    shell('ffmpeg -i film.mp4 -c copy -an "Köln & co. #1.ts"', folder);
    const path = await download(await submit('mp4', 'Köln & co. #1.ts'));
    assert.deepEqual([basename(path), countFrames(path)], ['Köln & co. #1.mp4', FRAMES]);
  });

  for (const seconds of ['-1', '1.5', '5000000000'])
    it(`names the range of 1 to 3600 for a length of ${seconds}`, async () => {
      const page = await submit('mp4', 'film.mp4', (page) => page.fill('#seconds', seconds));
      await page.locator('#seconds-error').getByText(`an integer from 1 to 3600, got the number ${seconds}`).waitFor();
    });

  it('shows a wrong length beside its field, and converts only the beginning once the length is corrected', async () => {
    const page = await submit('mp4', 'film.mp4', (page) => page.fill('#seconds', '0'));
    await page.locator('#seconds-error').getByText('expected a number from 1 to 3600, got 0').waitFor();
    await page.fill('#seconds', '2');
    await page.click('#start');
    assert.equal(countFrames(await download(page)), 50);
    assert.equal(await page.textContent('#seconds-error'), '');
  });

  it('shows the progress of a slow upload, and stops that upload', async () => {
    writeFileSync(join(folder, 'large.mp4'), Buffer.alloc(4_000_000));
    const page = await submit('mp4', 'large.mp4', async (page) => {
      const conditions = { offline: false, latency: 0, downloadThroughput: -1, uploadThroughput: 400_000 };
      await (await page.context().newCDPSession(page)).send('Network.emulateNetworkConditions', conditions);
    });
    await page.waitForFunction('document.querySelector("progress").value > 0.1');
    assert.equal(await page.textContent('output'), 'Uploading');
    await page.click('#stop');
    await page.getByText('Stopped').waitFor();
    assert.ok(await page.evaluate('document.querySelector("progress").value < 1'));
  });

  it('stops ffmpeg with the stop button, and has no result to download', async () => {
    const page = await submit('mp4', 'film.mp4');
    await waitForConversion(page);
    const conversions = () => readdirSync(folder).filter((name) => name.startsWith('convert-'));
    assert.equal(conversions().length, 1);
    await page.click('#stop');
    await page.getByText('Stopped').waitFor();
    for (let tries = 0; conversions().length > 0; tries++)
      await sleep(tries < 300 ? 100 : assert.fail('ffmpeg runs on'));
    assert.deepEqual([await page.isEnabled('#start'), await page.isVisible('#download')], [true, false]);
    const [{ id }] = await (await page.request.get(`${url}/api/list`)).json();
    assert.equal((await page.request.get(`${url}/api/download?id=${id}&saveAs=film.mp4`)).status(), 404);
  });

  it("converts with the README's commands for curl", () => {
    const commands = readDocument('examples/media-pool/README.md').match(/(?<=^\$ )curl (?:.*\\\n)*.*/gm);
    const [submit, watch, save] = commands.map((command) => command.replace('http://127.0.0.1:8080', url));
    shell('cp film.mp4 talk.mp4', folder);
    const [, id] = /"id":"(\w+)"/.exec(shell(submit, folder));
    assert.match(shell(watch.replace('=ID', `=${id}`), folder), /"kind":"finished".*event: end/s);
    shell(save.replace('=ID', `=${id}`), folder);
    assert.match(shell('ffprobe talk.mp3', folder), /Duration: 00:00:06/);
  });

  it("shows a visitor neither another visitor's job nor its result", async () => {
    const page = await submit('mp4', 'film.mp4', (page) => page.fill('#seconds', '1'));
    assert.equal(countFrames(await download(page)), 25);
    const link = url + (await page.getAttribute('#download', 'href'));
    assert.equal((await fetch(link)).status, 401);
    const other = await browser.newPage();
    await other.goto(url);
    await other.locator('#start:enabled').waitFor();
    assert.equal(await other.isVisible('#job'), false);
    assert.equal((await other.goto(link)).status(), 404);
  });

  it('shows the place in the queue, also after a reload, and moves up when a job is cancelled', async () => {
    shell('ffmpeg -f lavfi -i testsrc=rate=1:size=32x32 -t 1200 -preset ultrafast long.mp4', folder);
    const running = [await submit('mp4', 'long.mp4'), await submit('mp4', 'long.mp4')];
    for (const page of running) await page.getByText(/ converts$/).waitFor();
    const first = await submit('mp4', 'film.mp4');
    await first.getByText('Number 1 in the queue').waitFor();
    const second = await submit('mp4', 'film.mp4');
    await second.getByText('Number 2 in the queue').waitFor();
    await second.reload();
    await second.getByText('Number 2 in the queue').waitFor();
    await first.click('#stop');
    await first.getByText('Stopped').waitFor();
    await second.getByText('Number 1 in the queue').waitFor();
    for (const page of running) {
      await page.reload();
      await page.getByText(/ converts$/).waitFor();
      await page.click('#stop');
      await page.getByText('Stopped').waitFor();
    }
    assert.equal(countFrames(await download(second)), FRAMES);
  });

  it('delivers every frame to a new tab after the tab was closed, and the gateway and the worker were killed', async () => {
    const page = await submit('mp4', 'film.mp4');
    const victim = await waitForConversion(page);
    await page.close();
    await kill('gateway', victim);
    await startGateway();
    const tab = await page.context().newPage();
    await tab.goto(url);
    const path = await download(tab);
    assert.deepEqual([basename(path), countFrames(path)], ['film.mp4', FRAMES]);
    // The job was interrupted, and the other worker has finished it.
    const id = new URL(await tab.getAttribute('#download', 'href'), url).searchParams.get('id');
    const events = await (await tab.request.get(`${url}/api/watch?id=${id}`)).text();
    assert.deepEqual([...new Set(events.match(/worker-\d/g))], [victim, otherWorker(victim)]);
    await startWorker(victim);
  });

  it('shows that it reconnects while the gateway is dead, and then delivers every frame', async () => {
    const page = await submit('mp4', 'film.mp4');
    await waitForConversion(page);
    await kill('gateway');
    await page.getByText('Reconnecting').waitFor();
    await startGateway();
    assert.equal(countFrames(await download(page)), FRAMES);
  });

  it('asks the user to try again while the gateway is down, and converts once it is back', async () => {
    const page = await submit('mp4', 'film.mp4', async (page) => {
      await page.locator('#start:enabled').waitFor();
      await kill('gateway');
    });
    await page.getByText('The service cannot convert your file at the moment. Try again later.').waitFor();
    await startGateway();
    await page.click('#start');
    assert.equal(countFrames(await download(page)), FRAMES);
  });

  it('delivers every frame when the worker is killed during the job', async () => {
    const page = await submit('mp4', 'film.mp4');
    const victim = await waitForConversion(page);
    await kill(victim);
    await page.getByText(`${otherWorker(victim)} converts`).waitFor();
    assert.equal(countFrames(await download(page)), FRAMES);
  });
});

/**
 * Waits until a worker has converted a tenth of the film, and returns its name. The page shows the
 * upload with the same progress bar.
 */
async function waitForConversion(page) {
  await page.waitForFunction(
    'document.querySelector("output").value.endsWith(" converts") && document.querySelector("progress").value > 0.1',
  );
  return (await page.textContent('output')).split(' ')[0];
}

function otherWorker(name) {
  return name === 'worker-1' ? 'worker-2' : 'worker-1';
}

function countFrames(path) {
  const entries = '-show_entries stream=nb_read_frames -of csv=p=0';
  return Number(shell(`ffprobe -v error -count_frames -select_streams v ${entries} "${path}"`));
}
