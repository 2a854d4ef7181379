/** Keeps the results in a folder that workers and gateways share. A bucket would do as well. */
import { randomUUID } from 'node:crypto';
import { mkdir, open, readdir, rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { RpcError } from 'rpcnet';

const FOLDER = 'media-pool-files/results';
await mkdir(FOLDER, { recursive: true });

/** Returns a new key each time, because an interrupted run of the same job may still be writing. */
export async function saveResult(bytes: AsyncIterable<Uint8Array> | string): Promise<string> {
  const key = randomUUID();
  await writeFile(join(FOLDER, key), bytes, { flush: true });
  return key;
}

/** @throws RpcError `NOT_FOUND` if the result has been removed */
export async function* readResult(key: string): AsyncGenerator<Uint8Array> {
  const file = await open(join(FOLDER, key)).catch((error: NodeJS.ErrnoException) => {
    throw error.code === 'ENOENT' ? new RpcError('NOT_FOUND', 'The result has expired') : error;
  });
  yield* file.createReadStream();
}

export async function removeOldResults(ageMs: number): Promise<void> {
  for (const key of await readdir(FOLDER)) {
    const path = join(FOLDER, key);
    if ((await stat(path)).mtimeMs < Date.now() - ageMs) await rm(path);
  }
}
