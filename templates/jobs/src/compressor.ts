import { createReadStream, createWriteStream } from 'node:fs';
import { rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { createGzip } from 'node:zlib';
import { RpcError } from 'rpcnet';
import { slowMs } from './config.ts';
import { type CompressionHandler, compressionError } from './generated/compression/index.ts';
import { charge } from './quota.ts';
import { createWorkFolder, saveResult } from './results.ts';

/** Implements the service. If a worker or a gateway dies, the handler runs again with the same `jobId`. */
export function compressor(worker: string): CompressionHandler {
  return {
    async *compress(file, { tenant, jobId, signal }) {
      if (!tenant || !jobId) throw new RpcError('FAILED_PRECONDITION', 'compress runs only as a job');
      const folder = await createWorkFolder(jobId).catch(throwExplained);
      const input = join(folder, 'input');
      const output = join(folder, 'output');
      try {
        // The price and the progress depend on the size, which is known once the whole file is here.
        await writeFile(input, file, { signal });
        const { size: bytes } = await stat(input);
        if (bytes === 0) throw compressionError({ reason: 'The file is empty.' }, { code: 'INVALID_ARGUMENT' });
        await charge(tenant, jobId, bytes);

        for await (const done of gzip(input, output, { bytes, signal })) yield { kind: 'progress', worker, done };

        const { size: compressedBytes } = await stat(output);
        await saveResult(jobId, output);
        yield { kind: 'finished', bytes, compressedBytes };
      } catch (error) {
        throwExplained(error);
      } finally {
        await rm(folder, { recursive: true, force: true, maxRetries: 3 });
      }
    },
  };
}

/** Gives a reason to a failure of the disk, such as a folder that is full or not writable. */
function throwExplained(error: unknown): never {
  if (!(error instanceof Error && 'syscall' in error)) throw error;
  console.error(`A job cannot use the data folder: ${error.message}`);
  throw compressionError({ reason: 'The service could not store the result. A retry may succeed later.' }, { code: 'INTERNAL' });
}

/** The work itself, which you replace with yours. It yields the share that is done, four times a second. */
async function* gzip(input: string, output: string, { bytes, signal }: { bytes: number; signal: AbortSignal }): AsyncGenerator<number> {
  let done = 0;
  async function* read(): AsyncGenerator<Buffer> {
    for await (const chunk of createReadStream(input, { highWaterMark: Math.ceil(bytes / 100) })) {
      if (slowMs > 0) await sleep((slowMs * chunk.length) / bytes, undefined, { signal });
      done += chunk.length;
      yield chunk;
    }
  }
  const finished = pipeline(read, createGzip(), createWriteStream(output, { flush: true }), { signal });
  while ((await Promise.race([finished, sleep(250, 'running')])) === 'running') yield done / bytes;
}
