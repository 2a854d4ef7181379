/** Keeps the results in a folder that workers and gateways share. A bucket would do as well. */
import { randomUUID } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { mkdir, readdir, rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';

const FOLDER = 'media-pool-files/results';
await mkdir(FOLDER, { recursive: true });

/** Returns a new key each time, because an interrupted run of the same job may still be writing. */
export async function saveResult(bytes: AsyncIterable<Uint8Array> | string): Promise<string> {
  const key = randomUUID();
  await writeFile(join(FOLDER, key), bytes, { flush: true });
  return key;
}

export function readResult(key: string): AsyncIterable<Uint8Array> {
  return createReadStream(join(FOLDER, key));
}

export async function removeOldResults(ageMs: number): Promise<void> {
  for (const key of await readdir(FOLDER)) {
    const path = join(FOLDER, key);
    if ((await stat(path)).mtimeMs < Date.now() - ageMs) await rm(path);
  }
}
