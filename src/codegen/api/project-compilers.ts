import { existsSync, realpathSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname } from 'node:path';
import type * as NativeAst from 'typescript/ast';
import type * as NativeFs from 'typescript/fs';
import type * as Native from 'typescript/sync';
import type Classic from 'typescript-6';
import { findOrAdd } from '../../base/util/lists.ts';
import type { TypeRefusal } from '../lower/refusals.ts';
import type { Compiler, Compilers } from '../sources/compiler.ts';
import type { FileSetOptions } from '../sources/file-set.ts';
import { leadsInto } from './find-module.ts';
import { nearestFile, parseConfig, tsconfigFor } from './tsconfig.ts';

/**
 * Calls `run` with access to the TypeScript compilers of the definitions' projects. Each compiler
 * is loaded when it is first needed, and closed when `run` ends.
 */
export function withCompilers<TOptions extends FileSetOptions, T>(
  run: (options: TOptions) => T,
  options: NoInfer<TOptions> & CompilerSources,
): T {
  const compilers = new ProjectCompilers(options);
  try {
    return run({ ...options, compilers });
  } finally {
    compilers.close();
  }
}

interface CompilerSources extends FileSetOptions {
  readonly output: string;
}

/** Creates one compiler program for each combination of tsconfig.json and installed TypeScript. */
class ProjectCompilers implements Compilers {
  readonly #sources: CompilerSources;
  readonly #compilersByProject = new Map<string, Compiler | TypeRefusal>();
  readonly #processes: Native.API[] = [];

  constructor(sources: CompilerSources) {
    this.#sources = sources;
  }

  open(definition: string): Compiler | TypeRefusal {
    const key = projectKey(definition);
    return findOrAdd(this.#compilersByProject, key, () => this.#openCompiler(definition, key));
  }

  isGenerated(file: string, specifier: string): boolean {
    return leadsInto(this.#sources.output, file, specifier);
  }

  close(): void {
    for (const compilerProcess of this.#processes.splice(0)) {
      try {
        compilerProcess.close();
      } catch {
        // The compiler's process has already died. If that affected a type, it was reported then.
      }
    }
  }

  #openCompiler(definition: string, key: string): Compiler | TypeRefusal {
    const manifestPath = findTypeScript(definition);
    if (manifestPath === undefined) return { message: 'the project has no TypeScript', hint: INSTALL_HINT };
    const version = String(parseConfig(manifestPath)?.version);
    const [major = 0, minor = 0] = version.split('.').map(Number);
    if (!(major >= 5) || (major === 7 && minor === 0))
      return { message: `the generator cannot use the project's TypeScript ${version}`, hint: INSTALL_HINT };
    const inputs = this.#sources.inputs.filter((input) => projectKey(input) === key);
    const project = toProject(definition, { ...this.#sources, inputs });
    if (major < 7) return openInProcessCompiler(project);
    const compilerProcess = startNativeCompiler(project);
    this.#processes.push(compilerProcess);
    return openNativeCompiler(compilerProcess, project);
  }
}

function projectKey(definition: string): string {
  return JSON.stringify([tsconfigFor(dirname(definition))?.path, findTypeScript(definition)]);
}

function findTypeScript(definition: string): string | undefined {
  try {
    // Search the disk directly, because Node.js caches failed lookups, and watch mode must notice
    // when TypeScript is installed later. Yarn Plug'n'Play has no `node_modules`, so it needs the
    // resolver.
    if (process.versions.pnp === undefined)
      return nearestFile(dirname(definition), 'node_modules/typescript/package.json');
    return createRequire(definition).resolve('typescript/package.json');
  } catch {
    // TypeScript is not installed. The caller reports that, with a hint on what to install.
    return undefined;
  }
}

interface Project extends Pick<FileSetOptions, 'inputs' | 'readFile'> {
  readonly require: NodeJS.Require;
  readonly folder: string;
  readonly config: object;
}

function toProject(definition: string, { inputs, readFile }: FileSetOptions): Project {
  const { path, folder = dirname(definition) } = tsconfigFor(dirname(definition)) ?? {};
  const config =
    path === undefined
      ? { files: inputs, compilerOptions: { ...DEFAULT_OPTIONS, ...FORCED_OPTIONS } }
      : { extends: path, compilerOptions: FORCED_OPTIONS };
  return { require: createRequire(definition), folder, config, inputs, readFile };
}

/**
 * Returns the root files of the program: those of the tsconfig.json in the order of `tsc`, followed
 * by the definitions that it does not include. All files are needed, because the imports of any
 * file may declare globals or augment a module, and so change a type.
 */
function rootFilesOf({ inputs }: Project, files: readonly string[]): string[] {
  return [...new Set([...files, ...inputs])];
}

/** Creates a program with TypeScript 5 or 6, which run inside this process. */
function openInProcessCompiler(project: Project): Compiler | TypeRefusal {
  const { require, config, folder, readFile } = project;
  const api: typeof Classic = require('typescript');
  const diagnosticText = ({ messageText }: Classic.Diagnostic): string =>
    api.flattenDiagnosticMessageText(messageText, ' ');
  const { options, fileNames, errors } = api.parseJsonConfigFileContent(config, api.sys, folder);
  const error = errors.find(isUnreadableConfig);
  if (error !== undefined) return badConfigRefusal(diagnosticText(error));
  const host: Classic.CompilerHost = {
    ...api.createCompilerHost(options),
    getCurrentDirectory: () => folder,
    fileExists: (path) => (isOwnSource(path) ? readFile(path) !== undefined : api.sys.fileExists(path)),
    getSourceFile: (path, version) => {
      const fileText = TS_SOURCE_PATTERN.test(path) ? readFile(path) : api.sys.readFile(path);
      return fileText === undefined ? undefined : api.createSourceFile(path, fileText, version);
    },
  };
  const program = api.createProgram(rootFilesOf(project, fileNames), options, host);
  const checker = program.getTypeChecker();
  const compilerFileNameOf = createFileNames(program.getSourceFiles().map(({ fileName }) => fileName));
  return {
    api,
    checker,
    fileOf: (path) => program.getSourceFile(compilerFileNameOf(path)),
    errorsOf: (file: Classic.SourceFile) =>
      program.getSemanticDiagnostics(file).map((one) => {
        const { code, start = 0, length = 0 } = one;
        return { code, text: diagnosticText(one), start, end: start + length };
      }),
    partsOf: (type: Classic.UnionType) => type.types,
    elementFlagsOf: (tuple: Classic.TupleTypeReference) => tuple.target.elementFlags,
    indexSignaturesOf: (type: Classic.Type) =>
      checker.getIndexInfosOfType(type).map((one) => ({ ...one, valueType: one.type })),
    typesOf: (symbols: readonly Classic.Symbol[]) => symbols.map((symbol) => checker.getTypeOfSymbol(symbol)),
    declarationsOf: (symbol: Classic.Symbol) => symbol.declarations ?? [],
  };
}

/** Starts the child process in which TypeScript 7.1 and later run. */
function startNativeCompiler({ require, folder, readFile }: Project): Native.API {
  const { API }: typeof Native = require('typescript/sync');
  const { serverFS }: typeof NativeFs = require('typescript/fs');
  const fs: NativeFs.FileSystemCallbacks = {
    readFile: (path) => (TS_SOURCE_PATTERN.test(path) ? readFile(path) : serverFS.useOS),
    fileExists: (path) => (isOwnSource(path) ? readFile(path) !== undefined : serverFS.useOS),
    directoryExists: serverFS.useOS,
    getAccessibleEntries: serverFS.useOS,
    realpath: serverFS.useOS,
    stat: serverFS.useOS,
    writeFile: serverFS.noop,
    removeFile: serverFS.noop,
  };
  return new API({ cwd: folder, fs });
}

function openNativeCompiler(child: Native.API, project: Project): Compiler | TypeRefusal {
  const { require, config, folder } = project;
  const api: typeof NativeAst & typeof Native = { ...require('typescript/ast'), ...require('typescript/sync') };
  const { options, fileNames, errors } = child.parseJsonConfigFileContent(config, { configDirectory: folder });
  const error = errors.find(isUnreadableConfig);
  if (error !== undefined) return badConfigRefusal(error.text);
  const program = child.createProgram(rootFilesOf(project, fileNames), options);
  const nativeProject = program.getProject();
  const { checker } = nativeProject;
  const compilerFileNameOf = createFileNames(program.getSourceFileNames());
  return {
    api,
    checker,
    fileOf: (path) => program.getSourceFile(compilerFileNameOf(path)),
    errorsOf: (file: NativeAst.SourceFile) =>
      program.getSemanticDiagnostics(file.fileName).map((one) => ({ ...one, start: one.pos })),
    partsOf: (type: Native.UnionType) => type.getTypes(),
    elementFlagsOf: (tuple: Native.TupleType) => tuple.getTarget().elementFlags,
    indexSignaturesOf: (type: Native.Type) => checker.getIndexInfosOfType(type),
    typesOf: (symbols: readonly Native.Symbol[]) => (symbols.length === 0 ? [] : checker.getTypeOfSymbol(symbols)),
    declarationsOf: (symbol: Native.Symbol) =>
      symbol.declarations.flatMap((handle) => handle.resolve(nativeProject) ?? []),
  };
}

/**
 * Returns a function that maps a path to the name under which the compiler's program knows that
 * file. The two can differ if the path goes through a symbolic link.
 */
function createFileNames(names: readonly string[]): (path: string) => string {
  const realPathOf = (path: string): string => (existsSync(path) ? realpathSync.native(path) : path);
  const knownFileNames = new Set(names);
  let byRealPath: ReadonlyMap<string, string> | undefined;
  return (path) => {
    if (knownFileNames.has(path)) return path;
    byRealPath ??= new Map(names.map((name) => [realPathOf(name), name]));
    return byRealPath.get(realPathOf(path)) ?? path;
  };
}

function isOwnSource(path: string): boolean {
  return TS_SOURCE_PATTERN.test(path) && !path.includes('/node_modules/');
}

/**
 * Whether an error means that the tsconfig.json cannot be read. TypeScript's codes below 2000 are
 * syntax errors, and 5083 and 6053 report a missing file.
 */
function isUnreadableConfig({ code }: { readonly code: number }): boolean {
  return code < 2000 || code === 5083 || code === 6053;
}

function badConfigRefusal(text: string): TypeRefusal {
  return {
    message: `TypeScript cannot read the project's tsconfig.json: ${text}`,
    hint: "fix the error that 'npx tsc --noEmit' shows",
  };
}

const TS_SOURCE_PATTERN = /\.[cm]?tsx?$/u;
const INSTALL_HINT = "run 'npm install -D typescript@latest'; versions 5, 6, and 7.1 or later work";
const DEFAULT_OPTIONS = { target: 'esnext', module: 'esnext', moduleResolution: 'bundler', strict: true };

/**
 * These options override the project's own. Without `strictNullChecks`, the compiler would drop
 * `null` from every type. `noImplicitAny` makes it report types whose inference is circular.
 */
const FORCED_OPTIONS = { strictNullChecks: true, noImplicitAny: true, skipLibCheck: true, noCheck: false };
