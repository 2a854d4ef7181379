/** The temporary folder of a conversion. Its name says which process owns it. */
import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { hostname, tmpdir } from 'node:os';
import { join } from 'node:path';

// Containers can share a folder, but a process id means something only on its own host.
const PREFIX = `convert-${hostname()}-`;

export function createScratchFolder(): Promise<string> {
  return mkdtemp(join(tmpdir(), `${PREFIX}${process.pid}-`));
}

/** Removes the folders of killed workers. Call it before this worker takes a job. */
export async function removeAbandonedFolders(): Promise<void> {
  for (const name of await readdir(tmpdir())) {
    const owner = name.startsWith(PREFIX) && /^(\d+)-\w{6}$/.exec(name.slice(PREFIX.length))?.[1];
    if (!owner || isOtherLiveProcess(Number(owner))) continue;
    // The folder of another user cannot be removed, which must not stop this worker.
    await rm(join(tmpdir(), name), { recursive: true, force: true }).catch(console.error);
  }
}

function isOtherLiveProcess(pid: number): boolean {
  // In a restarted container, a worker has the process id of the killed one.
  if (pid === process.pid) return false;
  try {
    return process.kill(pid, 0);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code !== 'ESRCH';
  }
}
