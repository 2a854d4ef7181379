// Keeps compiled code for the processes of the tests, until the next `npm ci`.
import { createHash, randomUUID } from 'node:crypto';
import { existsSync, mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

const CACHE = fileURLToPath(new URL('../../node_modules/.cache/rpcnet-tests/', import.meta.url));

/** Returns the path of a file with what `make` returns. `key` is a text with everything that this depends on. */
export function cachedFile(name, key, make) {
  const path = `${CACHE}${createHash('sha256').update(key).digest('hex')}-${name}`;
  if (!existsSync(path)) store(path, make());
  return path;
}

/** Another process must never read half a file. */
function store(path, code) {
  const partial = CACHE + randomUUID();
  mkdirSync(CACHE, { recursive: true });
  writeFileSync(partial, code);
  try {
    renameSync(partial, path);
  } catch (error) {
    rmSync(partial);
    // Windows does not replace a file that another process has just stored and is reading.
    if (!existsSync(path)) throw error;
  }
}
