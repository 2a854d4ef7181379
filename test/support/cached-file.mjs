// Keeps compiled code for the processes of the tests, until the next `npm ci`.
import { createHash, randomUUID } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

export const CACHE = fileURLToPath(new URL('../../node_modules/.cache/rpcnet-tests/', import.meta.url));

/** Returns the path of a file with what `make` returns. `key` is a text with everything that this depends on. */
export function cachedFile(name, key, make) {
  const path = `${CACHE}${createHash('sha256').update(key).digest('hex')}-${name}`;
  if (!existsSync(path)) store(path, make());
  return path;
}

/** Removes the files of this name that are over an hour old. */
export function removeOld(name) {
  const paths = existsSync(CACHE) ? readdirSync(CACHE).filter((file) => file.endsWith(`-${name}`)) : [];
  for (const path of paths.map((file) => CACHE + file))
    if (Date.now() - statSync(path, { throwIfNoEntry: false })?.mtimeMs > 3_600_000) rmSync(path, { force: true });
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
