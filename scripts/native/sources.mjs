import { createHash } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

/** The folder of the QUIC engine. */
export const NATIVE = fileURLToPath(new URL('../../native/', import.meta.url));

/** A hash over everything that shapes a binary, and optionally over the folders of tests too. */
export function hashOfSources({ withTests = false } = {}) {
  const sources = readdirSync(join(NATIVE, 'src'), { recursive: true })
    .map((name) => `src/${name.replaceAll('\\', '/')}`)
    .filter((file) => file.endsWith('.rs') && (withTests || !file.includes('/tests/')));
  const files = ['Cargo.toml', 'Cargo.lock', 'build.rs', 'quinn-proto.patch', ...sources.sort()];
  const hash = createHash('sha256');
  for (const file of files)
    hash
      .update(`${file}\0`)
      .update(readFileSync(join(NATIVE, file), 'utf8').replaceAll('\r\n', '\n'))
      .update('\0');
  return hash.digest('hex');
}

/** A hash of Cargo.lock, which decides what crates a binary contains. */
export function hashOfLockFile() {
  const text = readFileSync(join(NATIVE, 'Cargo.lock'), 'utf8').replaceAll('\r\n', '\n');
  return createHash('sha256').update(text).digest('hex');
}
