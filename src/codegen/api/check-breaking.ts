import { execFileSync } from 'node:child_process';
import { posix, relative, resolve } from 'node:path';
import { expectNames } from '../../errors/expect.ts';
import { RpcError } from '../../errors/rpc-error.ts';
import { LayoutSyntaxError } from '../../layout/layout.ts';
import type { Diagnostic } from '../diagnostic.ts';
import { compareServices, type ServiceChange } from '../evolution/compare-services.ts';
import { lockPathOf, readLock, type ServiceSchema } from '../evolution/lock-file.ts';
import { findInputs, toSlashes } from './find-inputs.ts';
import { GENERATE_OPTIONS, type GenerateOptions, readText, toPlainText } from './generate.ts';

/**
 * Options of {@link checkBreaking}: those of `generate`, of which only `input`, `cwd` and `libraryModule` matter here, and what to compare
 * with.
 */
export interface CheckBreakingOptions extends GenerateOptions {
  /** A branch, tag or commit of git. Default: the lock file beside each definition. */
  readonly against?: string;
}

/** What {@link checkBreaking} found. */
export interface CheckBreakingResult {
  /** Errors in the definitions. If there are any, nothing was compared. */
  readonly diagnostics: readonly Diagnostic[];
  /** Every change, breaking ones first in each definition. */
  readonly changes: readonly ServiceChange[];
  /** Whether one of them is breaking. */
  readonly isBreaking: boolean;
}

/**
 * Compares definitions with an earlier version, and tells for every change whether old and new programs still understand each other. The
 * same as `rpcnet-gen --check-breaking`. Writes nothing.
 *
 * @throws RpcError `NOT_FOUND` when an input, its lock file or the revision does not exist, `FAILED_PRECONDITION` outside of a git
 * repository,
 *   `INVALID_ARGUMENT` for an unknown option
 * @example
 * const { changes, isBreaking } = await checkBreaking({ input: 'definitions', against: 'main' });
 */
export async function checkBreaking(options: CheckBreakingOptions): Promise<CheckBreakingResult> {
  expectNames('', options, { ...GENERATE_OPTIONS, against: true });
  const { against, libraryModule = 'rpcnet' } = options;
  const cwd = resolve(options.cwd ?? process.cwd());
  const inputs = findInputs([options.input].flat(), cwd);
  const shown = (path: string): string => toSlashes(relative(cwd, path));
  // The parser and the resolver are native modules: loaded only when definitions are read.
  const findModule = (await import('./find-module.ts')).createModuleFinder();
  const { loadServices, schemasByDefinition } = await import('../generate-files.ts');
  const { services, diagnostics } = loadServices({ inputs, libraryModule, findModule, readFile: readText });
  if (diagnostics.length > 0) {
    return {
      diagnostics: diagnostics.map((diagnostic) => ({ ...diagnostic, file: shown(diagnostic.file) })),
      changes: [],
      isBreaking: false,
    };
  }
  const readBefore = against === undefined ? readText : openRevision(cwd, against);
  /** The services of a definition as they were; none if it did not exist. */
  const schemasBefore = (definition: string): ReadonlyMap<string, ServiceSchema> => {
    const lockPath = lockPathOf(definition);
    const lock = readBefore(lockPath);
    if (lock !== undefined) return parseLock(lock, shown(lockPath));
    if (against === undefined) {
      const message = `lock file '${shown(lockPath)}' does not exist: run rpcnet-gen to create it, or compare with a git revision`;
      throw new RpcError('NOT_FOUND', message);
    }
    if (readBefore(definition) === undefined) return new Map();
    // Without a lock file, fields were sent in the order of the definition.
    const readFile = (path: string): string | undefined => (path.includes('/node_modules/') ? readText(path) : readBefore(path));
    const before = loadServices({ inputs: [definition], libraryModule, findModule, readFile });
    const [error] = before.diagnostics;
    if (error !== undefined) {
      const message = `'${shown(error.file)}' of ${against} has an error: ${error.message}; compare with a later revision`;
      throw new RpcError('FAILED_PRECONDITION', message);
    }
    return new Map(
      schemasByDefinition(before.services)
        .get(definition)
        ?.map((schema) => [schema.name, schema]),
    );
  };
  const schemas = schemasByDefinition(services);
  const changes = inputs.flatMap((input) => compareServices(schemasBefore(input), schemas.get(input) ?? []));
  return { diagnostics: [], changes, isBreaking: changes.some(({ verdict }) => verdict === 'breaking') };
}

function parseLock(text: string, path: string): ReadonlyMap<string, ServiceSchema> {
  try {
    return readLock(text);
  } catch (cause) {
    if (!(cause instanceof LayoutSyntaxError)) throw cause;
    throw new RpcError('FAILED_PRECONDITION', `cannot read the lock file '${path}': ${cause.message}`, { cause });
  }
}

/**
 * Opens a revision (a branch, a tag, a commit) of the repository that a folder is in. Returns a function that returns the text of a file by
 * its path of today, or `undefined` if the revision does not have it.
 */
function openRevision(cwd: string, revision: string): (path: string) => string | undefined {
  const prefix = git(cwd, ['rev-parse', '--show-prefix']);
  if (prefix === undefined)
    throw new RpcError('FAILED_PRECONDITION', `'${cwd}' is not in a git repository: compare with the lock file instead`);
  // An argument that begins with a dash would be an option.
  const commit = revision.startsWith('-') ? '' : git(cwd, ['rev-parse', '--verify', '--quiet', `${revision}^{commit}`])?.trim();
  if (!commit) throw new RpcError('NOT_FOUND', `unknown git revision '${revision}': name a branch, a tag or a commit`);
  return (path) => {
    const inside = posix.join(prefix.trim(), toSlashes(relative(cwd, path)));
    const text = inside.startsWith('../') ? undefined : git(cwd, ['show', `${commit}:${inside}`]);
    return text === undefined ? undefined : toPlainText(text);
  };
}

/** What git prints, or `undefined` when it fails. */
function git(cwd: string, args: readonly string[]): string | undefined {
  try {
    return execFileSync('git', args, { cwd, encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'], maxBuffer: MAX_FILE_BYTES });
  } catch (cause) {
    const { code } = cause as NodeJS.ErrnoException;
    if (code === 'ENOENT')
      throw new RpcError('FAILED_PRECONDITION', 'git is not installed: install it, or compare with the lock file', { cause });
    if (code === 'ENOBUFS') throw new RpcError('FAILED_PRECONDITION', 'a file in the git revision is larger than 16 MiB', { cause });
    return undefined;
  }
}

const MAX_FILE_BYTES = 16 * 1024 * 1024;
