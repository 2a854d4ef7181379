// The worker and the caller of docs/how-to/files.md, as real processes.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { after, before, describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { gunzipSync } from 'node:zlib';
import { joinCluster } from 'rpcnet/cluster';
import { freePorts } from '../support/free-ports.ts';
import { filesOf } from '../support/manual-files.ts';
import { ReadmeProject } from './readme-project.ts';

const LIMIT = { timeout: 60_000 };
const HALF_BYTES = 200_000;
/** More than the header of gzip, which is the same in every file. */
const START_BYTES = 100;

describe('the file recipe of the manual', () => {
  let project: ReadmeProject;
  let seed: string;
  let results: string;

  before(async () => {
    project = await ReadmeProject.create();
    seed = `127.0.0.1:${(await freePorts(1))[0]}`;
    results = join(project.folder, 'results');
    await project.write('package.json', '{ "type": "module" }');
    for (const [name, code] of filesOf('docs/how-to/files.md', { hasContinuations: false }))
      await project.write(name, code.replaceAll('127.0.0.1:4001', seed));
    await project.run(
      'npx rpcnet certs && npx rpcnet-gen --input media.rpc.ts --output generated --import-extension ts',
    );
  });
  after(() => project.close());

  it('compresses a file in a new project', LIMIT, async (t) => {
    await project.write('film.mp4', 'a film');
    startWorker(t);
    assert.match(await project.run('npx tsx send.ts'), /^0 %\n100 %$/m);
    assert.equal(gunzipSync(readFileSync(join(results, 'film.gz'))).toString(), 'a film');
  });

  it('serves no result before the file is complete', LIMIT, async (t) => {
    const { startUpload, download } = await start(t);
    const upload = await startUpload();
    await assert.rejects(download(), { code: 'NOT_FOUND' });
    await upload.finish();
    assert.ok(gunzipSync(await download()).equals(upload.bytes));
  });

  it('keeps two attempts for one name apart', LIMIT, async (t) => {
    const { startUpload, download } = await start(t);
    const uploads = [await startUpload(), await startUpload()];
    for (const upload of uploads) {
      await upload.finish();
      assert.ok(gunzipSync(await download()).equals(upload.bytes));
    }
    assert.deepEqual(readdirSync(results), ['film.gz']);
  });

  it('keeps the earlier result, and no other file, after an upload has failed', LIMIT, async (t) => {
    const { startUpload, download } = await start(t);
    const earlier = await startUpload();
    await earlier.finish();
    await (await startUpload()).fail();
    await until(t, () => readdirSync(results).length === 1);
    assert.ok(gunzipSync(await download()).equals(earlier.bytes));
  });

  function startWorker(t: TestContext): void {
    const worker = project.start('exec node --import tsx media-worker.ts');
    t.after(async () => {
      worker.kill();
      await worker.ended;
    });
  }

  /** Starts the page's worker with an empty folder, and a caller that can pause its uploads. */
  async function start(t: TestContext) {
    rmSync(results, { recursive: true, force: true });
    mkdirSync(results);
    const node = await joinCluster({ identity: join(project.folder, 'certs'), listen: seed, closeOnSignal: false });
    t.after(() => node.close({ graceMs: 0 }));
    startWorker(t);
    await until(t, () => node.workers.registry.workerCount() === 1);
    const media = node.client((await import(join(project.folder, 'generated/media/index.ts'))).MediaClient);

    /** Sends half of a file, and resolves when the worker has written some of it. */
    async function startUpload() {
      const earlierFiles = writtenFiles(results);
      const bytes = randomBytes(2 * HALF_BYTES);
      const source = new PassThrough();
      source.write(bytes.subarray(0, HALF_BYTES));
      const ended = readToEnd(media.convert('film', source));
      // A test that fails early leaves the upload open, and closing the node then rejects it.
      ended.catch(() => {});
      await until(t, () => writtenFiles(results).some((file) => !earlierFiles.includes(file)));
      return {
        bytes,
        finish() {
          source.end(bytes.subarray(HALF_BYTES));
          return ended;
        },
        fail() {
          source.destroy(new Error('The disk has failed'));
          return assert.rejects(ended);
        },
      };
    }

    return { startUpload, download: () => buffer(media.result('film')) };
  }
});

/** Describes each file that has data by its name and its first bytes, which differ among uploads. */
function writtenFiles(folder: string): string[] {
  return readdirSync(folder).flatMap((name) => {
    const start = readFileSync(join(folder, name)).subarray(0, START_BYTES);
    return start.length === START_BYTES ? `${name} ${start.toString('hex')}` : [];
  });
}

async function readToEnd(progress: AsyncIterable<number>): Promise<void> {
  for await (const done of progress) assert.ok(done <= 1);
}

async function until({ signal }: TestContext, condition: () => boolean): Promise<void> {
  while (!condition()) await sleep(20, undefined, { signal });
}
