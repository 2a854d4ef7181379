import { isUtf8 } from 'node:buffer';
import { existsSync, readFileSync, statSync } from 'node:fs';
import { createRequire } from 'node:module';
import { basename, dirname, join, relative, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { expectNames } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import { decodeFile } from './decode-file.ts';
import type { GenerateOptions } from './generate.ts';

/**
 * What a configuration file can contain: options of {@link GenerateOptions}, with paths relative to
 * the file.
 */
export type GeneratorConfig = Partial<
  Pick<
    GenerateOptions,
    'input' | 'output' | 'only' | 'openapi' | 'importExtension' | 'prune' | 'runtimeModule' | 'libraryModule'
  >
>;

/** The contents of a configuration file. */
export interface LoadedConfig {
  /** The absolute path of the file. */
  readonly path: string;
  /** The options in the file, with their paths made relative to `cwd`. */
  readonly settings: GeneratorConfig;
}

/** Options of {@link loadConfig}. */
export interface LoadConfigOptions {
  /**
   * The path of the configuration file. Default: one of {@link CONFIG_NAMES} in `cwd` or above, up
   * to the package's root, which has a `package.json`.
   */
  readonly path?: string;
  /** Default: the working directory of the process. */
  readonly cwd?: string;
}

/**
 * Reads the generator's configuration file. Returns `undefined` if there is none.
 *
 * @throws RpcError `NOT_FOUND` when `path` does not exist, `INVALID_ARGUMENT` when the file cannot
 * be read or has an unknown option, or an option here is unknown
 * @example
 * const config = await loadConfig();
 * if (config !== undefined) await generate({ input: 'definitions', ...config.settings });
 */
export async function loadConfig(options: AllowUndefined<LoadConfigOptions> = {}): Promise<LoadedConfig | undefined> {
  expectNames('', options, { path: true, cwd: true } satisfies Record<keyof LoadConfigOptions, true>);
  const cwd = resolve(options.cwd ?? process.cwd());
  const path = options.path === undefined ? findConfig(cwd) : resolve(cwd, options.path);
  if (path === undefined) return undefined;
  if (!existsSync(path)) throw new RpcError('NOT_FOUND', `configuration file '${options.path}' does not exist`);
  const value = path.toLowerCase().endsWith('.json') ? readJson(path) : await importConfig(path);
  return { path, settings: withPathsFrom(dirname(path), cwd, toSettings(value, path)) };
}

/** The file names under which a configuration file is found automatically. */
export const CONFIG_NAMES = ['rpcnet.config.json', 'rpcnet.config.js', 'rpcnet.config.mjs'] as const;

/**
 * Searches for a configuration file from `cwd` upwards. The search stops at the package's root,
 * because the file may be JavaScript, and code from outside the package must not run unless the
 * user names it.
 */
function findConfig(cwd: string): string | undefined {
  const root = packageRoot(cwd);
  for (let folder = cwd; ; folder = dirname(folder)) {
    const foundConfigNames = CONFIG_NAMES.filter((name) => existsSync(join(folder, name)));
    if (foundConfigNames.length > 1)
      throw new RpcError('INVALID_ARGUMENT', `${folder} has both ${foundConfigNames.join(' and ')}; keep one of them`);
    if (foundConfigNames[0] !== undefined) return join(folder, foundConfigNames[0]);
    if (folder === root) return undefined;
  }
}

/**
 * Returns the nearest folder at or above `cwd` that has a `package.json`. Returns `cwd` itself if
 * there is none, or if the search reaches a shared folder such as `/tmp` first.
 */
function packageRoot(cwd: string): string {
  for (let folder = cwd; ; folder = dirname(folder)) {
    if (isSharedFolder(folder)) return cwd;
    if (existsSync(join(folder, 'package.json'))) return folder;
    if (dirname(folder) === folder) return cwd;
  }
}

/**
 * Whether a folder has the sticky bit, as `/tmp` does. Other users can create files in such a
 * folder.
 */
function isSharedFolder(folder: string): boolean {
  return ((statSync(folder, { throwIfNoEntry: false })?.mode ?? 0) & STICKY_BIT) !== 0;
}

const STICKY_BIT = 0o1000;

function readJson(path: string): unknown {
  try {
    return JSON.parse(decodeFile(readFileSync(path), 'it'));
  } catch (cause) {
    throw unreadableConfigError(path, cause);
  }
}

async function importConfig(path: string): Promise<unknown> {
  const url = pathToFileURL(path);
  // Node.js caches modules. To load a changed file again, a CommonJS module must be removed from
  // the cache, and an ES module must be imported under a new URL.
  delete createRequire(path).cache[path];
  url.searchParams.set('changed', String(statSync(path).mtimeMs));
  let exports: { readonly default?: unknown };
  try {
    if (!isUtf8(readFileSync(path))) throw new Error('it is not UTF-8, which Node.js needs: save it as UTF-8');
    exports = await import(url.href);
  } catch (cause) {
    throw unreadableConfigError(path, cause);
  }
  if (exports.default !== undefined) return exports.default;
  throw new RpcError(
    'INVALID_ARGUMENT',
    `${basename(path)} has no default export: write 'export default { input: … }'`,
  );
}

function unreadableConfigError(path: string, cause: unknown): RpcError {
  const causeMessage = cause instanceof Error ? cause.message : String(cause);
  return new RpcError('INVALID_ARGUMENT', `cannot read ${basename(path)}: ${causeMessage}`, { cause });
}

function toSettings(value: unknown, path: string): GeneratorConfig {
  const name = basename(path);
  if (typeof value !== 'object' || value === null || Array.isArray(value)) {
    throw new RpcError('INVALID_ARGUMENT', `${name} must contain an object, such as { "input": "src/**/*.rpc.ts" }`);
  }
  const settings: Record<string, unknown> = {};
  for (const [key, setting] of Object.entries(value)) {
    const validator = Object.hasOwn(VALIDATORS, key) ? VALIDATORS[key as keyof GeneratorConfig] : undefined;
    if (validator === undefined)
      throw new RpcError(
        'INVALID_ARGUMENT',
        `unknown option '${key}' in ${name}. Known options: ${CONFIG_KEYS.join(', ')}`,
      );
    if (setting === undefined) continue;
    if (!validator.isValid(setting))
      throw new RpcError(
        'INVALID_ARGUMENT',
        `'${key}' in ${name}: expected ${validator.expected}, got ${JSON.stringify(setting)}`,
      );
    settings[key] = setting;
  }
  return settings;
}

/**
 * Converts the paths in a configuration, which are relative to the file's folder, to paths relative
 * to `cwd`.
 */
function withPathsFrom(
  folder: string,
  cwd: string,
  { input, output, openapi, ...others }: GeneratorConfig,
): GeneratorConfig {
  const rebasePath = (path: string): string => relative(cwd, resolve(folder, path)) || '.';
  const rebaseInput = (one: string): string => (one.startsWith('!') ? `!${rebasePath(one.slice(1))}` : rebasePath(one));
  return {
    ...others,
    ...(input === undefined ? {} : { input: [input].flat().map(rebaseInput) }),
    ...(output === undefined ? {} : { output: rebasePath(output) }),
    ...(openapi === undefined ? {} : { openapi: rebasePath(openapi) }),
  };
}

interface OptionValidator {
  readonly expected: string;
  isValid(value: unknown): boolean;
}

const nonEmptyStringValidator: OptionValidator = {
  expected: 'a string that is not empty',
  isValid: (value) => typeof value === 'string' && value !== '',
};

const VALIDATORS: Readonly<Record<keyof GeneratorConfig, OptionValidator>> = {
  input: {
    expected: 'a path or pattern, or a list of them',
    isValid: (value) =>
      nonEmptyStringValidator.isValid(value) ||
      (Array.isArray(value) && value.length > 0 && value.every(nonEmptyStringValidator.isValid)),
  },
  output: nonEmptyStringValidator,
  only: oneOfValidator('server', 'client', 'types'),
  openapi: nonEmptyStringValidator,
  importExtension: oneOfValidator('ts', 'js', 'none'),
  prune: { expected: 'true or false', isValid: (value) => typeof value === 'boolean' },
  runtimeModule: nonEmptyStringValidator,
  libraryModule: nonEmptyStringValidator,
};

/** The names of the options that a configuration file can contain. */
export const CONFIG_KEYS: readonly string[] = Object.keys(VALIDATORS);

function oneOfValidator(...values: readonly string[]): OptionValidator {
  return {
    expected: values.map((value) => `'${value}'`).join(', '),
    isValid: (value) => typeof value === 'string' && values.includes(value),
  };
}
