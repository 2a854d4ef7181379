/**
 * Lists the files of a TypeScript project without loading the compiler, to find those that have a
 * `declare module` block. As for `tsc`, a project consists of the files that its tsconfig.json
 * selects and of everything that those import.
 */

import { type Dirent, readdirSync, readFileSync } from 'node:fs';
import { basename, dirname, extname, join, relative, resolve } from 'node:path';
import { findOrAdd } from '../../base/util/lists.ts';
import { decodeFile } from './decode-file.ts';
import { isFolder, isGlob, isSkipped, parseGlob, toSlashes } from './find-inputs.ts';
import { fileSelectionOf, type Tsconfig, tsconfigFor } from './tsconfig.ts';

type ModuleFinder = (file: string, specifier: string) => string | undefined;

/**
 * Returns the option `findAugmentingFiles` for a run with these definitions. The function caches
 * what it has read, so each run of the generator needs a new one.
 */
export function createAugmentingFileFinder(
  inputs: readonly string[],
  findModule: ModuleFinder,
): (definition: string, searchesPackages: boolean) => readonly string[] {
  const configs = new Map(inputs.map((input) => [input, tsconfigFor(dirname(input))]));
  const scanner = new FileScanner(findModule);
  const results = new Map<string, readonly string[]>();
  return (definition, searchesPackages) => {
    const config = configs.get(definition);
    return findOrAdd(results, `${searchesPackages} ${config?.path}`, () => {
      const definitions = inputs.filter((input) => configs.get(input)?.path === config?.path);
      const typePackages = [config?.options.types ?? []]
        .flat()
        .flatMap((name) => findModule(definition, String(name)) ?? []);
      const rootFiles = [...definitions, ...typePackages, ...(config ? selectedFiles(config) : [])];
      return scanner.augmentingFilesFrom(rootFiles, searchesPackages);
    });
  };
}

/** Follows imports by scanning the text of files, which is much faster than parsing them. */
class FileScanner {
  readonly #findModule: ModuleFinder;
  readonly #importers = new Map<string, string>();
  readonly #modules = new Map<string, string | undefined>();

  constructor(findModule: ModuleFinder) {
    this.#findModule = findModule;
  }

  augmentingFilesFrom(rootFiles: readonly string[], searchesPackages: boolean): readonly string[] {
    const augmentingFiles = new Set<string>();
    const paths = new Set(rootFiles);
    for (const path of paths) {
      if (!TYPESCRIPT_FILE.test(path) || (!searchesPackages && path.includes('/node_modules/'))) continue;
      for (const { groups = {} } of readSource(path).matchAll(SCANNED_SYNTAX)) {
        if (groups.block !== undefined) augmentingFiles.add(path);
        const importedPath = this.#importedPathOf(path, groups);
        if (importedPath !== undefined) paths.add(importedPath);
      }
    }
    return [...augmentingFiles];
  }

  #importedPathOf(path: string, groups: Readonly<Record<string, string>>): string | undefined {
    if (groups.path !== undefined) return toSlashes(resolve(dirname(path), groups.path));
    const specifier = groups.specifier ?? groups.types;
    if (specifier === undefined) return undefined;
    // Files with the same folder and extension resolve imports alike. Preparing the resolver for a
    // file is costly, so the first of them stands for all.
    const importer = findOrAdd(this.#importers, `${extname(path)} ${dirname(path)}`, () => path);
    return findOrAdd(this.#modules, `${importer}\n${specifier}`, () => this.#findModule(importer, specifier));
  }
}

/** The files that `files`, `include` and `exclude` of a tsconfig select. */
function selectedFiles(config: Tsconfig): readonly string[] {
  const { files, include, exclude } = fileSelectionOf(config);
  const excludeTests = exclude.map(createPathTest);
  const isExcluded = (path: string): boolean => excludeTests.some((test) => test(path));
  const includedFiles = include.map(toFilePattern).flatMap((pattern) => {
    if (!isGlob(pattern)) return isExcluded(pattern) ? [] : [pattern];
    return filesBelow(parseGlob(pattern).base, isExcluded).filter(createPathTest(pattern));
  });
  return [...files, ...includedFiles];
}

/** In `include`, the path of a folder stands for all files below it. */
function toFilePattern(pattern: string): string {
  return isFolder(pattern) || !/[.*?]/u.test(basename(pattern)) ? `${pattern}/**/*` : pattern;
}

/** Returns a test for an absolute pattern. One without wildcards also matches paths below it. */
function createPathTest(pattern: string): (path: string) => boolean {
  if (!isGlob(pattern)) return (path) => `${path}/`.startsWith(`${pattern}/`);
  const glob = parseGlob(pattern);
  return (path) => glob.matches(toSlashes(relative(glob.base, path)));
}

function filesBelow(folder: string, isExcluded: (path: string) => boolean): readonly string[] {
  return entriesOf(folder).flatMap((entry) => {
    const path = toSlashes(join(folder, entry.name));
    if (isExcluded(path)) return [];
    if (!entry.isDirectory()) return [path];
    return isSkipped(entry.name) ? [] : filesBelow(path, isExcluded);
  });
}

function entriesOf(folder: string): readonly Dirent[] {
  try {
    return readdirSync(folder, { withFileTypes: true });
  } catch {
    // TypeScript also skips a folder that is missing or unreadable, such as a database's volume.
    return [];
  }
}

function readSource(path: string): string {
  try {
    return decodeFile(readFileSync(path));
  } catch {
    // A file that cannot be read adds nothing to a type. Reporting it is left to the compiler.
    return '';
  }
}

const TYPESCRIPT_FILE = /\.[cm]?tsx?$/u;

/**
 * Matches `/// <reference>` directives, imports and the start of `declare module` blocks. It also
 * matches comments and strings, so that their content is skipped. A string ends with its line, or
 * else a stray quote, as in a regular expression, could hide a block.
 */
const SCANNED_SYNTAX = new RegExp(
  [
    /\/\/\/\s*<reference\s+(?:path=["'](?<path>[^"']+)|types=["'](?<types>[^"']+)).*/u,
    /\b(?:from|import|import\s*\(|require\s*\()\s*["'](?<specifier>[^"'\n]+)["']/u,
    /\b(?<block>declare\s+module)\s*(?:'[^'\n]*'|"[^"\n]*")/u,
    /\/\*[\s\S]*?\*\/|\/\/.*/u,
    /'[^'\n]*'|"[^"\n]*"|`[^`\n]*`/u,
  ]
    .map(({ source }) => source)
    .join('|'),
  'gu',
);
