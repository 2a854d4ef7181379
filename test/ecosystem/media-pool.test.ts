// examples/media-pool as its README starts it, with real Redis, ffmpeg and FastAPI, and its page in Chromium.
import assert from 'node:assert/strict';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { after, afterEach, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Browser, chromium, type Page } from 'playwright-core';
import { RunningProgram } from '../e2e/readme-project.ts';
import { freePorts } from '../support/free-ports.ts';
import { REPOSITORY, readDocument } from '../unit/docs/markdown.ts';
import { needs, shell, TOOLS } from './shell.ts';

const EXAMPLE = join(REPOSITORY, 'examples/media-pool');
const RPCNET = `node ${join(REPOSITORY, 'dist/cli/rpcnet.js')}`;
const FRAMES = 150;
const UNSUPPORTED = 'Failed. The file is damaged, or its format is not supported.';

describe('examples/media-pool', {
  skip: needs('ffmpeg').skip || needs('uvicorn').skip || needs('chromium').skip || needs('redis-server').skip,
}, () => {
  const folder = mkdtempSync(join(tmpdir(), 'media-pool-'));
  const programs = new Map<string, RunningProgram>();
  let browser: Browser;
  let url: string;
  let startGateway: () => Promise<void>;
  let startPython: () => Promise<void>;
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
    await page.click('[type=submit]');
    return page;
  }

  async function download(page: Page): Promise<string> {
    await page.getByRole('button', { name: 'Download' }).waitFor({ timeout: 90_000 });
    const [saved] = await Promise.all([
      page.waitForEvent('download'),
      page.getByRole('button', { name: 'Download' }).click(),
    ]);
    const path = join(folder, 'downloads', saved.suggestedFilename());
    await saved.saveAs(path);
    return path;
  }

  async function listJobs(page: Page): Promise<{ id: string }[]> {
    return (await page.request.get(`${url}/api/list`)).json();
  }

  async function kill(...names: string[]): Promise<void> {
    const victims = names.map((name) => programs.get(name) ?? assert.fail(`There is no program "${name}"`));
    for (const victim of victims) victim.kill();
    await Promise.all(victims.map(({ ended }) => ended));
  }

  /** The temporary folders of the workers. */
  function conversions(): string[] {
    return readdirSync(folder).filter((name) => name.startsWith('convert-'));
  }

  /** The workers that have run the page's job, in order. */
  async function listWorkers(page: Page): Promise<string[]> {
    const [{ id }] = await listJobs(page);
    const events = await (await page.request.get(`${url}/api/follow?id=${id}`)).text();
    return [...new Set(events.match(/worker-\d/g))];
  }

  before(async () => {
    shell(`${RPCNET} certs`, folder);
    shell(`ffmpeg -f lavfi -i testsrc=rate=25 -f lavfi -i sine -t ${FRAMES / 25} -preset ultrafast film.mp4`, folder);
    shell('ffmpeg -stream_loop 1 -i film.mp4 -c copy -an slow.mp4', folder);
    shell('ffmpeg -f lavfi -i testsrc=rate=1:size=32x32 -t 1200 -preset ultrafast long.mp4', folder);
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
    const uvicorn = `env PYTHONDONTWRITEBYTECODE=1 uvicorn waveform:app --app-dir ${EXAMPLE} --port ${python}`;
    startPython = () => start('python', uvicorn, 'running on');
    await startPython();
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

  afterEach(async () => {
    for (const context of browser.contexts()) await context.close();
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

  it('fails a waveform without Python, never shows it as complete, and draws it after Retry', async () => {
    await kill('python');
    const page = await submit('svg', 'film.mp4', (page) => page.fill('#seconds', '1'));
    const failure = page.locator('li').getByText('Failed. Waveforms cannot be drawn at the moment.');
    for (let tries = 0; !(await failure.isVisible()); tries++) {
      assert.ok(tries < 600, await page.textContent('main'));
      assert.doesNotMatch(await page.textContent('ul'), /100 %/);
      await sleep(100);
    }
    await startPython();
    await page.getByRole('button', { name: 'Retry' }).click();
    assert.equal(basename(await download(page)), 'film.svg');
  });

  it('refuses a file that is no video, and lists the formats that it takes', async () => {
    writeFileSync(join(folder, 'text.mp4'), 'no video');
    const page = await submit('mp4', 'text.mp4');
    await page.locator('li').getByText(UNSUPPORTED).waitFor();
    await page.getByText(/^MP4, .*MPEG-TS/).waitFor();
  });

  it('refuses a video in a format that it does not list', async () => {
    shell('ffmpeg -i film.mp4 -c copy film.flv', folder);
    await (await submit('mp4', 'film.flv')).locator('li').getByText(UNSUPPORTED).waitFor();
  });

  it('says that a video lacks the sound to extract', async () => {
    shell('ffmpeg -i film.mp4 -c copy -an silent.mp4', folder);
    await (await submit('mp3', 'silent.mp4')).locator('li').getByText('This file has no sound.').waitFor();
  });

  it('says that a song has no video, with or without a cover', async () => {
    shell('ffmpeg -i film.mp4 -vn song.mp3 -frames:v 1 cover.png', folder);
    shell('ffmpeg -i song.mp3 -i cover.png -map 0 -map 1 -c copy covered.mp3', folder);
    for (const file of ['song.mp3', 'covered.mp3']) {
      await (await submit('mp4', file)).locator('li').getByText('Failed. This file has no video.').waitFor();
    }
  });

  it('fails the first third of a video, and offers neither Download nor Retry', async () => {
    shell('ffmpeg -i film.mp4 -c copy -movflags +faststart fast.mp4', folder);
    const bytes = readFileSync(join(folder, 'fast.mp4'));
    writeFileSync(join(folder, 'third.mp4'), bytes.subarray(0, bytes.length / 3));
    const page = await submit('mp4', 'third.mp4');
    await page.locator('li').getByText('Failed. The file is damaged or incomplete.').waitFor();
    assert.equal(await page.getByRole('button', { name: /Download|Retry/ }).count(), 0);
  });

  it('shows the progress of a WebM that does not state its duration', async () => {
    shell('ffmpeg -i film.mp4 -c:v libvpx -deadline realtime -an -live 1 recording.webm', folder);
    const page = await submit('mp4', 'recording.webm');
    await waitForConversion(page);
    assert.equal(countFrames(await download(page)), FRAMES);
  });

  it('names the format and the length in each row of one file', async () => {
    const page = await submit('mp4', 'film.mp4', (page) => page.fill('#seconds', '1'));
    for (const [index, output] of ['mp3', 'svg'].entries()) {
      await page.locator('li').nth(index).waitFor();
      await page.locator('.upload').waitFor({ state: 'hidden' });
      await page.selectOption('select', output);
      await page.setInputFiles('#file', join(folder, 'film.mp4'));
      await page.click('[type=submit]');
    }
    await page.getByRole('button', { name: 'Download' }).nth(2).waitFor({ timeout: 90_000 });
    assert.deepEqual(
      await page.locator('li h3').allTextContents(),
      ['SVG', 'MP3', 'MP4'].map((format) => `film.mp4 to ${format}, first 1 s`),
    );
  });

  it('converts an MPEG-TS video, and names the download after it', async () => {
    shell('ffmpeg -i film.mp4 -c copy -an "Köln & co. #1.ts"', folder);
    const path = await download(await submit('mp4', 'Köln & co. #1.ts'));
    assert.deepEqual([basename(path), countFrames(path)], ['Köln & co. #1.mp4', FRAMES]);
  });

  for (const seconds of ['-1', '1.5', '5000000000']) {
    it(`refuses a length of ${seconds} beside its field`, async () => {
      const page = await submit('mp4', 'film.mp4', (page) => page.fill('#seconds', seconds));
      await page.locator('#seconds-error').getByText(/\d/).waitFor();
    });
  }

  it('shows a wrong length beside its field, and converts only the beginning once the length is corrected', async () => {
    const page = await submit('mp4', 'film.mp4', (page) => page.fill('#seconds', '0'));
    await page.locator('#seconds-error').getByText('greater than or equal to 1').waitFor();
    await page.fill('#seconds', '2');
    await page.click('[type=submit]');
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
    assert.equal(await page.textContent('.upload .state'), 'Uploading');
    await page.getByRole('button', { name: 'Cancel the upload' }).click();
    await page.getByText('Stopped uploading large.mp4').waitFor();
    assert.equal(await page.evaluate('document.activeElement.textContent'), 'Convert');
    assert.deepEqual(await listJobs(page), []);
  });

  it('stops ffmpeg with Cancel, and has no result to download', async () => {
    const page = await submit('mp4', 'film.mp4');
    await waitForConversion(page);
    assert.equal(conversions().length, 1);
    await page.click('.cancel');
    await page.locator('li').getByText('Cancelled').waitFor();
    await until(() => conversions().length === 0, 'ffmpeg has ended');
    assert.equal(await page.isVisible('.download'), false);
    const [{ id }] = await listJobs(page);
    assert.equal((await page.request.get(`${url}/api/download?id=${id}`)).status(), 404);
  });

  it("converts with the README's commands for curl", () => {
    const commands = readDocument('examples/media-pool/README.md').match(/(?<=^\$ )curl (?:.*\\\n)*.*/gm);
    const [submit, follow, save] = commands.map((command) => command.replace('http://127.0.0.1:8080', url));
    shell('cp film.mp4 talk.mp4', folder);
    const [, id] = /"id":"(\w+)"/.exec(shell(submit, folder));
    assert.match(shell(follow.replace('=ID', `=${id}`), folder), /"kind":"finished".*event: end/s);
    shell(save.replace('=ID', `=${id}`), folder);
    assert.match(shell('ffprobe talk.mp3', folder), /Duration: 00:00:06/);
  });

  it("shows a visitor neither another visitor's job nor its result", async () => {
    const page = await submit('mp4', 'film.mp4', (page) => page.fill('#seconds', '1'));
    assert.equal(countFrames(await download(page)), 25);
    const [{ id }] = await listJobs(page);
    const link = `${url}/api/download?id=${id}`;
    assert.equal((await fetch(link)).status, 401);
    const other = await browser.newPage();
    await other.goto(url);
    await other.getByText('You have no jobs.').waitFor();
    assert.equal((await other.goto(link)).status(), 404);
  });

  it('shows the place in the queue, also after a reload, and moves up when a job is cancelled', async () => {
    const running = [await submit('mp4', 'long.mp4'), await submit('mp4', 'long.mp4')];
    for (const page of running) await page.getByText('Running on').waitFor();
    const first = await submit('mp4', 'film.mp4');
    await first.getByText('Number 1 in the queue').waitFor();
    const second = await submit('mp4', 'film.mp4');
    await second.getByText('Number 2 in the queue').waitFor();
    await second.reload();
    await second.getByText('Number 2 in the queue').waitFor();
    await first.click('.cancel');
    await first.locator('li').getByText('Cancelled').waitFor();
    await second.getByText('Number 1 in the queue').waitFor();
    for (const page of running) {
      await page.reload();
      await page.getByText('Running on').waitFor();
      await page.click('.cancel');
      await page.locator('li').getByText('Cancelled').waitFor();
    }
    assert.equal(countFrames(await download(second)), FRAMES);
  });

  it('finishes the job at a worker whose process group gets Ctrl+C', async () => {
    const page = await submit('mp4', 'film.mp4');
    const worker = await waitForConversion(page);
    programs.get(worker).interrupt();
    assert.equal(countFrames(await download(page)), FRAMES);
    assert.deepEqual(await listWorkers(page), [worker]);
    await programs.get(worker).ended;
    await startWorker(worker);
  });

  it('runs the job again when each process of its worker gets SIGTERM, as from systemd', async () => {
    const page = await submit('mp4', 'slow.mp4');
    const worker = await waitForConversion(page);
    const { pid, ended } = programs.get(worker);
    for (const target of [pid, ...listChildren(pid)]) terminate(target);
    assert.equal(countFrames(await download(page)), 2 * FRAMES);
    assert.deepEqual(await listWorkers(page), [worker, otherWorker(worker)]);
    await ended;
    await startWorker(worker);
  });

  it("ends a killed worker's ffmpeg, and removes its files but not a live worker's when a worker starts", async () => {
    const pages = [await submit('mp4', 'long.mp4'), await submit('mp4', 'long.mp4')];
    for (const page of pages) await page.getByText('Running on').waitFor();
    const { pid } = programs.get('worker-1');
    const isConverting = (name: string): boolean => existsSync(join(folder, name, 'out'));
    await until(() => conversions().filter(isConverting).length === 2, 'both workers convert');
    const abandoned = conversions().find((name) => name.includes(`-${pid}-`));
    const live = conversions().find((name) => name !== abandoned);
    const children = listChildren(pid);
    await kill('worker-1');
    await until(() => !children.some(isRunning), 'ffmpeg has ended');
    assert.ok(conversions().includes(abandoned));
    await startWorker('worker-1');
    assert.ok(!conversions().includes(abandoned));
    assert.ok(isConverting(live));
    for (const page of pages) {
      await page.click('.cancel');
      await page.locator('li').getByText('Cancelled').waitFor();
    }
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
    assert.deepEqual(await listWorkers(tab), [victim, otherWorker(victim)]);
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

  it('repeats an upload while the gateway behind its proxy is down, and converts once it is back', async () => {
    const page = await submit('mp4', 'film.mp4', async (page) => {
      await page.getByText('You have no jobs.').waitFor();
      await kill('gateway');
    });
    await page.getByText('Reconnecting').waitFor();
    await startGateway();
    assert.equal(countFrames(await download(page)), FRAMES);
  });

  it('delivers every frame when the worker is killed during the job', async () => {
    const page = await submit('mp4', 'film.mp4');
    const victim = await waitForConversion(page);
    await kill(victim);
    await page.getByText(`Running on ${otherWorker(victim)}`).waitFor();
    assert.equal(countFrames(await download(page)), FRAMES);
  });
});

/** Waits until a worker has converted a tenth of the film, and returns its name. */
async function waitForConversion(page) {
  await page.waitForFunction('document.querySelector("li progress")?.value > 0.1');
  return /worker-\d/.exec(await page.textContent('li .state'))[0];
}

async function until(isTrue: () => boolean, what: string): Promise<void> {
  for (let tries = 0; !isTrue(); tries++) {
    assert.ok(tries < 600, `Expected that ${what}`);
    await sleep(100);
  }
}

function listChildren(pid: number): number[] {
  return shell(`pgrep -P ${pid}`).trim().split('\n').map(Number);
}

/** A zombie has ended too. In a container, no process may be there to collect it. */
function isRunning(pid: number): boolean {
  return /^[^Z]/.test(shell(`ps -o stat= -p ${pid} || true`).trim());
}

/** A child may have ended since it was listed, because of the signal to another process. */
function terminate(pid: number): void {
  shell(`kill -TERM ${pid} || true`);
}

function otherWorker(name) {
  return name === 'worker-1' ? 'worker-2' : 'worker-1';
}

function countFrames(path) {
  const entries = '-show_entries stream=nb_read_frames -of csv=p=0';
  return Number(shell(`ffprobe -v error -count_frames -select_streams v ${entries} "${path}"`));
}
