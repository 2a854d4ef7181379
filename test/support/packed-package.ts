import { execFileSync } from 'node:child_process';
import { copyFileSync, existsSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { VERSION } from '../../src/base/util/version.ts';

const REPOSITORY = fileURLToPath(new URL('../..', import.meta.url));
const NAME = `rpcnet-${VERSION}.tgz`;

/** Puts what `npm pack` makes into a folder, and returns its path. Packing takes seconds, so the tests of one run share the result. */
export function packInto(folder: string): string {
  const tarball = join(folder, NAME);
  const shared = join(process.env.RPCNET_TEST_FOLDER ?? folder, NAME);
  if (existsSync(shared)) {
    copyFileSync(shared, tarball);
    return tarball;
  }
  execFileSync('npm', ['pack', '--silent', '--ignore-scripts', '--pack-destination', folder], { cwd: REPOSITORY });
  // Another process must never read half a file.
  copyFileSync(tarball, `${shared}.${process.pid}`);
  renameSync(`${shared}.${process.pid}`, shared);
  return tarball;
}
