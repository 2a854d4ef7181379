/**
 * Keeps each upload on disk, so that another worker can get it again, and keeps its result there
 * too.
 */
import { randomUUID } from 'node:crypto';
import { createReadStream, existsSync, openAsBlob } from 'node:fs';
import { appendFile, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { RpcError } from 'rpcnet';
import { type JobsHandler, jobsError, type Progress, type Settings } from './generated/jobs/index.ts';
import type { MediaClient } from './generated/media/index.ts';

export function jobsHandler(folder: string, media: MediaClient, pool: typeof fetch): JobsHandler {
  /** A client chooses the name, so the name must not lead out of the folder. */
  function findFile(name: string): string {
    const path = join(folder, name);
    if (/^[\w-]+\.\w+$/.test(name) && existsSync(path)) return path;
    throw new RpcError('NOT_FOUND', `There is no file ${name}: upload yours again`);
  }

  async function upload(settings: Settings, file: AsyncIterable<Uint8Array>): Promise<string> {
    const job = randomUUID();
    await writeFile(join(folder, `${job}.upload`), file);
    await writeFile(join(folder, `${job}.json`), JSON.stringify(settings));
    return job;
  }

  async function* convert(job: string, { signal }: { readonly signal: AbortSignal }): AsyncGenerator<Progress> {
    const { output, ...limits }: Settings = JSON.parse(await readFile(findFile(`${job}.json`), 'utf8'));
    const file = await openAsBlob(findFile(`${job}.upload`));
    const format = output === 'svg' ? 'wav' : output;
    // Each call has a result of its own, because the call that a page has lost may still be
    // running.
    const name = `${randomUUID()}.${output}`;
    const result = join(folder, name);
    try {
      // A conversion cannot go on in the middle, so `resume` asks the next worker for all of it.
      const options = { signal, resume: <T>(request: T): T => request };
      for await (const step of media.convert({ format, ...limits }, file, options)) {
        if (step.kind === 'started') await writeFile(result, '');
        if (step.kind === 'bytes') await appendFile(result, step.bytes);
        else yield step;
      }
      if (output === 'svg') await drawWaveform(result, pool, signal);
      yield { kind: 'finished', name };
    } catch (thrown) {
      // The error of another call would reach the page as INTERNAL. This one is about the user's
      // file.
      const { code, message, notTaken } = RpcError.from(thrown);
      if (code === 'INVALID_ARGUMENT') throw jobsError({ reason: message });
      // If workers have had the file and the pool has given up, the file may be what crashes them.
      // The page resumes only after a retryable error, so it then spares the other workers.
      if (code === 'UNAVAILABLE') throw new RpcError(code, message, { retryable: notTaken });
      throw thrown;
    }
  }

  return {
    upload,
    convert,
    async *run(output, file, context) {
      yield* convert(await upload({ output }, file), context);
    },
    result: (name) => createReadStream(findFile(name)),
  };
}

/** Removes the uploads and results that have not changed for an hour. */
export async function removeOldFiles(folder: string): Promise<void> {
  for (const name of await readdir(folder)) {
    const path = join(folder, name);
    if ((await stat(path)).mtimeMs < Date.now() - 3_600_000) await rm(path);
  }
}

/** Has a Python worker replace a file of sound with its picture. */
async function drawWaveform(path: string, pool: typeof fetch, signal: AbortSignal): Promise<void> {
  const response = await pool('/waveform', { method: 'POST', body: await openAsBlob(path), signal });
  if (!response.ok) throw new RpcError('UNAVAILABLE', `No waveform was drawn: ${await response.text()}`);
  await writeFile(path, await response.text());
}
