// examples/media-pool as its README starts it, with real ffmpeg and FastAPI, and its page in Chromium.
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Browser, chromium, type Page } from 'playwright-core';
import { RunningProgram } from '../e2e/readme-project.ts';
import { freePorts } from '../support/free-ports.ts';
import { REPOSITORY } from '../unit/docs/markdown.ts';
import { needs, shell, TOOLS } from './shell.ts';

const EXAMPLE = join(REPOSITORY, 'examples/media-pool');
const RPCNET = `node ${join(REPOSITORY, 'dist/cli/rpcnet.js')}`;
const FRAMES = 150;

describe('examples/media-pool', {
  skip: needs('ffmpeg').skip || needs('uvicorn').skip || needs('chromium').skip,
}, () => {
  const folder = mkdtempSync(join(tmpdir(), 'media-pool-'));
  const programs = new Map<string, RunningProgram>();
  let browser: Browser;
  let url: string;

  async function start(name: string, command: string, isReady: string): Promise<void> {
    const program = new RunningProgram(`TMPDIR=${folder} READ_RATE=2 exec ${command}`, folder);
    programs.set(name, program);
    for (let tries = 0; !program.printed.includes(isReady); tries++) {
      assert.ok(tries < 600, `${command}\n${program.printed}`);
      await sleep(100);
    }
  }

  async function submit(output: string, file: string): Promise<Page> {
    const page = await browser.newPage();
    await page.goto(url);
    await page.selectOption('select', output);
    await page.setInputFiles('input', join(folder, file));
    await page.click('button');
    return page;
  }

  async function download(page: Page): Promise<string> {
    await page.getByText('Download').waitFor();
    const [saved] = await Promise.all([page.waitForEvent('download'), page.getByText('Download').click()]);
    const path = join(folder, saved.suggestedFilename());
    await saved.saveAs(path);
    return path;
  }

  before(async () => {
    shell(`${RPCNET} certs`, folder);
    shell(`ffmpeg -f lavfi -i testsrc=rate=25 -f lavfi -i sine -t ${FRAMES / 25} -preset ultrafast film.mp4`, folder);
    const [http, seed, python, web] = await freePorts(4);
    url = `http://127.0.0.1:${web}`;
    const vite = (command) => `${TOOLS}/.bin/vite ${command} ${EXAMPLE}/page --outDir ${folder}/page`;
    shell(vite('build'));
    await start('vite', `env GATEWAY=http://127.0.0.1:${http} ${vite('preview')} --port ${web}`, 'Local');
    const node = `node --import ${import.meta.resolve('tsx')} ${EXAMPLE}`;
    await start('gateway', `${node}/gateway.ts ${http} 127.0.0.1:${seed}`, 'listening');
    await start(
      'python',
      `env PYTHONDONTWRITEBYTECODE=1 uvicorn waveform:app --app-dir ${EXAMPLE} --port ${python}`,
      'running on',
    );
    await Promise.all([
      ...['worker-1', 'worker-2'].map((name) => start(name, `${node}/worker.ts ${name} 127.0.0.1:${seed}`, 'is ready')),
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
    assert.match(path, /\.svg$/);
    // The sine of ffmpeg has an eighth of the full height.
    assert.equal(readFileSync(path, 'utf8').match(/M\d+ 27v6/g)?.length, 200);
  });

  it('shows what ffmpeg says of a file that is no video', async () => {
    writeFileSync(join(folder, 'text.mp4'), 'no video');
    await (await submit('mp4', 'text.mp4'))
      .getByText(/Choose another file. ffmpeg made no mp4: .*Invalid data/)
      .waitFor();
  });

  it('delivers every frame when the worker is killed during the job', async () => {
    const page = await submit('mp4', 'film.mp4');
    await page.waitForFunction('document.querySelector("progress").value > 0.1');
    const [victim = ''] = (await page.textContent('output'))?.split(' ') ?? [];
    (programs.get(victim) ?? assert.fail(`The page names "${victim}"`)).kill();
    await page.getByText(`${victim === 'worker-1' ? 'worker-2' : 'worker-1'} converts`).waitFor();
    const path = await download(page);
    const frames = shell(
      `ffprobe -v error -count_frames -select_streams v -show_entries stream=nb_read_frames -of csv=p=0 ${path}`,
    );
    assert.equal(Number(frames), FRAMES);
  });
});
