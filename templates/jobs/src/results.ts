// Keeps the results in the folder that workers and gateways share. To use a bucket, replace this file.
import { mkdir, mkdtemp, open, readdir, rename, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { RpcError } from 'rpcnet';
import { dataFolder, keepMs } from './config.ts';

const folder = join(dataFolder, 'results');
await mkdir(folder, { recursive: true });

/** Each run gets a folder of its own, because an interrupted run of the same job may still be writing. */
export async function createWorkFolder(jobId: string): Promise<string> {
  await mkdir(join(folder, `${jobId}.work`), { recursive: true });
  return mkdtemp(join(folder, `${jobId}.work`, 'run-'));
}

/** Removes what killed workers have left of a job, such as their copies of its upload. */
export function removeWorkFolders(jobId: string): Promise<void> {
  return rm(join(folder, `${jobId}.work`), { recursive: true, force: true, maxRetries: 3 });
}

/** Moves a file out of a work folder. Renaming is atomic, so a result is either complete or absent. */
export function saveResult(jobId: string, path: string): Promise<void> {
  return rename(path, join(folder, jobId));
}

export async function readResult(jobId: string): Promise<AsyncIterable<Uint8Array>> {
  const file = await open(join(folder, jobId)).catch((error) => {
    throw error.code === 'ENOENT' ? new RpcError('NOT_FOUND', 'The result has been removed') : error;
  });
  return file.createReadStream();
}

/** Returns undefined for a job without a result. */
export async function readResultSize(jobId: string): Promise<number | undefined> {
  const stats = await stat(join(folder, jobId)).catch(() => undefined);
  return stats?.size;
}

export function removeResult(jobId: string): Promise<void> {
  return rm(join(folder, jobId), { force: true });
}

/** Removes the results of expired jobs, and what killed processes have left. The margin covers a job that ends late, after an outage. */
export async function removeOldResults(): Promise<void> {
  for (const name of await readdir(folder)) {
    // Another process may have removed the file just now.
    const stats = await stat(join(folder, name)).catch(() => undefined);
    if (stats && Date.now() - stats.mtimeMs > 2 * keepMs) await rm(join(folder, name), { recursive: true, force: true });
  }
}
