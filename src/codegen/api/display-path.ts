import { realpathSync } from 'node:fs';
import { relative } from 'node:path';
import { isInside, toSlashes } from './find-inputs.ts';

/**
 * Returns a function that formats a path for messages, relative to the existing folder `cwd`.
 *
 * An imported file is known by its real path. That path does not begin with `cwd` if `cwd` is
 * behind a symbolic link, as the temporary folder of macOS is.
 */
export function createPathDisplay(cwd: string): (path: string) => string {
  const realCwd = realpathSync.native(cwd);
  return (path) => toSlashes(relative(isInside(path, realCwd) ? realCwd : cwd, path));
}
