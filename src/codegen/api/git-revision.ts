import { execFileSync } from 'node:child_process';
import { posix, relative, resolve } from 'node:path';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { findOrAdd } from '../../base/util/lists.ts';
import { toSlashes } from './find-inputs.ts';
import { toSourceText } from './generate.ts';

/**
 * The files of a git branch, tag or commit. Paths are absolute, as if the files were in the working
 * tree.
 */
export interface Revision {
  readonly name: string;
  /** The paths of all `*.rpc.ts` files in the revision and in git's index. */
  readonly definitions: readonly string[];
  /** Returns the text of a file, or `undefined` if the revision does not have it. */
  read(path: string): string | undefined;
}

/** Opens a revision of the git repository that contains `cwd`. */
export function openRevision(cwd: string, revision: string): Revision {
  const repoPathPrefix = runGit(cwd, ['rev-parse', '--show-prefix'])?.toString();
  if (repoPathPrefix === undefined)
    throw new RpcError(
      'FAILED_PRECONDITION',
      `'${cwd}' is not in a git repository: compare with the lock file instead`,
    );
  // Git would interpret a revision that begins with a dash as an option, so it is refused.
  const commit = revision.startsWith('-')
    ? ''
    : runGit(cwd, ['rev-parse', '--verify', '--quiet', `${revision}^{commit}`])
        ?.toString()
        .trim();
  if (!commit) throw new RpcError('NOT_FOUND', `unknown git revision '${revision}': name a branch, a tag or a commit`);
  const filesByPath = new Map<string, Buffer | undefined>();
  const readAtRevision = (path: string): string | undefined => {
    const pathInRepo = posix.join(repoPathPrefix.trim(), toSlashes(relative(cwd, path)));
    const bytes = findOrAdd(filesByPath, pathInRepo, () =>
      pathInRepo.startsWith('../') ? undefined : runGit(cwd, ['show', `${commit}:${pathInRepo}`]),
    );
    return bytes === undefined ? undefined : toSourceText(bytes, path);
  };
  const lsFilesOutput = runGit(cwd, ['ls-files', '-z', `--with-tree=${commit}`, '--', ':(top)*.rpc.ts'])?.toString();
  if (lsFilesOutput === undefined)
    throw new RpcError('FAILED_PRECONDITION', `git cannot list the files of '${revision}': check 'git status'`);
  const definitions = lsFilesOutput.split('\0').flatMap((path) => (path === '' ? [] : [toSlashes(resolve(cwd, path))]));
  return { name: revision, definitions, read: readAtRevision };
}

/** Runs git, and returns its standard output, or `undefined` if it exits with an error. */
function runGit(cwd: string, args: readonly string[]): Buffer | undefined {
  try {
    return execFileSync('git', args, { cwd, stdio: ['ignore', 'pipe', 'ignore'], maxBuffer: MAX_FILE_BYTES });
  } catch (cause) {
    const { code } = cause as NodeJS.ErrnoException;
    if (code === 'ENOENT')
      throw new RpcError('FAILED_PRECONDITION', 'git is not installed: install it, or compare with the lock file', {
        cause,
      });
    if (code === 'ENOBUFS')
      throw new RpcError('FAILED_PRECONDITION', 'a file in the git revision is larger than 16 MiB', { cause });
    return undefined;
  }
}

const MAX_FILE_BYTES = 16 * 1024 * 1024;
