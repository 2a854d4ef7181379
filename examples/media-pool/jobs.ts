/** Keeps each upload on disk, so that another worker can get it again, and keeps its result for an hour. */
import { randomUUID } from 'node:crypto';
import { createReadStream, existsSync, openAsBlob } from 'node:fs';
import { appendFile, rm, writeFile } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { RpcError } from 'rpcnet';
import { type JobsHandler, jobsError } from './generated/jobs/index.ts';
import type { MediaClient } from './generated/media/index.ts';

export function jobsHandler(folder: string, media: MediaClient, pool: typeof fetch): JobsHandler {
  return {
    async *run(output, file, { signal }) {
      const name = `${randomUUID()}.${output}`;
      const [upload, result] = [join(folder, `${name}.upload`), join(folder, name)];
      try {
        await writeFile(upload, file);
        // A conversion cannot go on in the middle, so `resume` asks the next worker for all of it.
        const options = { signal, resume: <T>(request: T): T => request };
        for await (const step of media.convert(output === 'svg' ? 'wav' : output, await openAsBlob(upload), options)) {
          if (step.kind === 'started') await writeFile(result, '');
          if (step.kind === 'bytes') await appendFile(result, step.bytes);
          else yield step;
        }
        if (output === 'svg') await drawWaveform(result, pool, signal);
        yield { kind: 'finished', name };
      } catch (thrown) {
        // The error of another call would reach the page as INTERNAL. This one is about the user's file.
        const { code, message } = RpcError.from(thrown);
        throw code === 'INVALID_ARGUMENT' ? jobsError({ reason: message }) : thrown;
      } finally {
        await rm(upload, { force: true });
        setTimeout(() => void rm(result, { force: true }), 3_600_000).unref();
      }
    },
    result(name) {
      const path = join(folder, basename(name));
      if (!/^[\w-]+\.\w+$/.test(name) || !existsSync(path))
        throw new RpcError('NOT_FOUND', `There is no result ${name}`);
      return createReadStream(path);
    },
  };
}

/** Has a Python worker replace a file of sound with its picture. */
async function drawWaveform(path: string, pool: typeof fetch, signal: AbortSignal): Promise<void> {
  const response = await pool('/waveform', { method: 'POST', body: await openAsBlob(path), signal });
  if (!response.ok) throw new RpcError('UNAVAILABLE', `No waveform was drawn: ${await response.text()}`);
  await writeFile(path, await response.text());
}
