import { readdirSync, readFileSync } from 'node:fs';

/** How many file descriptors a process uses, and how many it may use. */
export interface OpenFiles {
  readonly count: number;
  readonly limit: number;
}

/**
 * Reads this process's use of file descriptors. Returns undefined where `/proc` cannot be read, as
 * on macOS and Windows. The time that this takes grows with the number of open files.
 */
export function readOpenFiles(): OpenFiles | undefined {
  try {
    const [, limit] = /^Max open files +(\d+)/mu.exec(readFileSync('/proc/self/limits', 'latin1')) ?? [];
    return limit === undefined ? undefined : { count: readdirSync('/proc/self/fd').length, limit: Number(limit) };
  } catch (error) {
    // Reading needs a file descriptor too, so it fails when none is left.
    return (error as NodeJS.ErrnoException).code === 'EMFILE' ? EXHAUSTED : undefined;
  }
}

const EXHAUSTED: OpenFiles = { count: Number.POSITIVE_INFINITY, limit: 0 };
