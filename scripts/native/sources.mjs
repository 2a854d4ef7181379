import { createHash } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

/** The folder of the QUIC engine. */
export const NATIVE = fileURLToPath(new URL('../../native/', import.meta.url));

/** A hash over everything that shapes a binary. */
export function hashOfSources() {
  const sources = readdirSync(join(NATIVE, 'src'), { recursive: true }).filter((name) => name.endsWith('.rs'));
  const files = [
    'Cargo.toml',
    'Cargo.lock',
    'build.rs',
    'quinn-proto.patch',
    ...sources.map((name) => `src/${name.replaceAll('\\', '/')}`).sort(),
  ];
  const hash = createHash('sha256');
  for (const file of files)
    hash
      .update(`${file}\0`)
      .update(readFileSync(join(NATIVE, file), 'utf8').replaceAll('\r\n', '\n'))
      .update('\0');
  return hash.digest('hex');
}
