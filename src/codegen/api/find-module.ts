import { existsSync } from 'node:fs';
import { dirname, isAbsolute, join, relative, resolve, sep } from 'node:path';
import { ResolverFactory } from 'oxc-resolver';
import { isInside, toSlashes } from './find-inputs.ts';
import { nearestFile, parseConfig, type Tsconfig, tsconfigFor, withConfigDir } from './tsconfig.ts';

/**
 * Returns a function that resolves an import to the file with its types, as TypeScript does. It
 * supports packages, `@types`, workspaces, `imports` in package.json, and `paths` and `rootDirs` in
 * tsconfig.json. The function caches what it has read, so each run of the generator needs a new
 * one.
 */
export function createModuleFinder(): (file: string, specifier: string) => string | undefined {
  const baseResolver = new ResolverFactory({});
  const importers = new Map<string, Importer>();
  return (file, specifier) => {
    const importer = importers.get(file) ?? toImporter(file, baseResolver);
    importers.set(file, importer);
    for (const candidate of candidatesFor(specifier, importer)) {
      for (const resolver of importer.resolvers) {
        const { path } = resolver.resolveDtsSync(file, candidate);
        if (path) return toSlashes(path);
      }
    }
    return undefined;
  };
}

/** Whether an import in `file` points into `folder`, even if the imported file does not exist. */
export function leadsInto(folder: string, file: string, specifier: string): boolean {
  const importer = { ...toImporter(file, new ResolverFactory({})), exists: () => true };
  const tsconfig = importer.tsconfig ?? { path: '', folder: importer.packageFolder, options: {} };
  return candidatesFor(specifier, { ...importer, tsconfig }).some(
    (path) => (path.startsWith('.') || isAbsolute(path)) && isInside(resolve(importer.folder, path), folder),
  );
}

/** The settings that determine how the imports of one file are resolved. */
interface Importer {
  readonly folder: string;
  readonly tsconfig: Tsconfig | undefined;
  readonly packageFolder: string;
  readonly manifest: Readonly<Record<string, unknown>>;
  readonly conditions: readonly string[];
  /** Whether the project uses `node10` resolution, which ignores the `exports` of packages. */
  readonly isNode10: boolean;
  readonly resolvers: readonly ResolverFactory[];
  readonly exists: (path: string) => boolean;
}

function toImporter(file: string, base: ResolverFactory): Importer {
  const folder = dirname(file);
  // The files of an installed package are compiled with the options of the project.
  const tsconfig = tsconfigFor(
    file.includes('/node_modules/') ? file.slice(0, file.indexOf('/node_modules/') + 1) : folder,
  );
  const manifestPath = nearestFile(folder, 'package.json');
  const manifest = (manifestPath && parseConfig(manifestPath)) || {};
  const options = tsconfig?.options ?? {};
  const moduleKind = String(options.module).toLowerCase();
  const resolution = String(
    options.moduleResolution ?? (moduleKind === 'preserve' ? 'bundler' : moduleKind),
  ).toLowerCase();
  const isByPackage = /^node(?:next|1[6-9]|[2-9]\d)$/u.test(resolution);
  const isCommonJs =
    file.endsWith('.cts') ||
    (!file.endsWith('.mts') && (isByPackage ? manifest.type !== 'module' : moduleKind === 'commonjs'));
  const commonConditions = ['types', ...toStringList(options.customConditions)];
  const conditions = [
    ...commonConditions,
    isCommonJs ? 'require' : 'import',
    ...(resolution === 'bundler' ? [] : ['node']),
  ];
  const resolvers = [
    base.cloneWithOptions({ tsconfig: 'auto', conditionNames: conditions }),
    // The fallbacks ignore tsconfig.json, so that packages are found even if that file cannot be
    // read, for example because the configuration that it extends is not installed.
    base.cloneWithOptions({ conditionNames: conditions }),
    base.cloneWithOptions({ conditionNames: [...commonConditions, 'import', 'require', 'node'] }),
  ];
  const isNode10 = resolution === 'node10' || resolution === 'node';
  return {
    folder,
    tsconfig,
    packageFolder: dirname(manifestPath ?? file),
    manifest,
    conditions,
    isNode10,
    resolvers,
    exists: existsSync,
  };
}

/**
 * Returns the specifiers and paths to try for an import, in the order in which TypeScript tries
 * them.
 */
function candidatesFor(specifier: string, importer: Importer): readonly string[] {
  const { folder, tsconfig } = importer;
  if (tsconfig === undefined) return [specifier];
  if (specifier.startsWith('.')) return [specifier, ...inRootDirs(join(folder, specifier), tsconfig)];
  const aliases = folder.includes('/node_modules/') ? [] : aliasesOf(specifier, tsconfig);
  if (importer.isNode10) return [...aliases, ...inNodeModules(specifier, folder), specifier];
  // With only `module: commonjs` set, TypeScript 5 uses `node10` resolution and TypeScript 6 uses
  // `bundler`. So both are tried.
  const { module, moduleResolution } = tsconfig.options;
  const mayBeNode10 = moduleResolution === undefined && String(module).toLowerCase() === 'commonjs';
  return [
    ...aliases,
    ...ownPackageSources(specifier, importer, tsconfig),
    specifier,
    ...(mayBeNode10 ? inNodeModules(specifier, folder) : []),
  ];
}

/** If a path is inside one of the `rootDirs`, returns the corresponding path in each of them. */
function inRootDirs(path: string, { options }: Tsconfig): readonly string[] {
  const rootDirs = toStringList(options.rootDirs);
  const [containingRoot] = rootDirs.filter((root) => isInside(path, root)).sort((a, b) => b.length - a.length);
  return containingRoot === undefined
    ? []
    : rootDirs.map((root) => join(root, relative(containingRoot, path), path.endsWith(sep) ? sep : ''));
}

/**
 * Returns the paths that `paths` and `baseUrl` map a specifier to. `oxc-resolver` supports these
 * options too, but it cannot read every tsconfig.json that TypeScript can.
 */
function aliasesOf(specifier: string, { folder, options }: Tsconfig): readonly string[] {
  const [baseUrl] = toStringList(options.baseUrl);
  const match = matchPattern(options.paths, specifier);
  if (match === undefined) return baseUrl === undefined ? [] : [join(baseUrl, specifier)];
  return toStringList(match.value).map((target) =>
    resolve(baseUrl ?? String(options.pathsBase), match.fill(withConfigDir(target, folder))),
  );
}

/**
 * Returns the direct paths of a specifier in every enclosing `node_modules`, bypassing `exports`.
 */
function inNodeModules(specifier: string, folder: string): readonly string[] {
  const path = join(folder, 'node_modules', specifier);
  return dirname(folder) === folder ? [path] : [path, ...inNodeModules(specifier, dirname(folder))];
}

/**
 * Resolves a specifier through the `imports` or `exports` of the importer's own package. If a
 * target is a build output, its source file comes first, because the last build may be out of date.
 */
function ownPackageSources(
  specifier: string,
  { manifest, packageFolder, conditions, exists }: Importer,
  { folder, options }: Tsconfig,
): readonly string[] {
  if (!isInside(folder, packageFolder)) return [];
  const match = matchOwnPackage(specifier, manifest);
  if (match === undefined) return [];
  const [rootDir = folder] = toStringList(options.rootDir);
  const outputFolders = toStringList([options.declarationDir, options.outDir]);
  return targetsOf(match.value, conditions).flatMap((target) => {
    if (!target.startsWith('./')) return [match.fill(target)];
    const path = resolve(packageFolder, match.fill(target));
    const mirroredSourcePaths = outputFolders
      .filter((output) => isInside(path, output))
      .map((output) => join(rootDir, relative(output, path)));
    return [...mirroredSourcePaths.flatMap(sourcesOf).filter(exists), path];
  });
}

function matchOwnPackage(
  specifier: string,
  { name, imports, exports }: Importer['manifest'],
): PatternMatch | undefined {
  if (specifier.startsWith('#')) return matchPattern(imports, specifier);
  if (typeof name !== 'string' || !`${specifier}/`.startsWith(`${name}/`)) return undefined;
  const hasSubpaths = entriesOf(exports).some(([key]) => key.startsWith('.'));
  return matchPattern(hasSubpaths ? exports : { '.': exports }, `.${specifier.slice(name.length)}`);
}

/**
 * Returns, in order, the paths in an `imports` or `exports` entry that apply under these
 * conditions.
 */
function targetsOf(value: unknown, conditions: readonly string[]): readonly string[] {
  if (typeof value === 'string') return [value];
  const isActiveCondition = (key: string): boolean =>
    Array.isArray(value) || key === 'default' || conditions.includes(key);
  return entriesOf(value).flatMap(([key, inner]) => (isActiveCondition(key) ? targetsOf(inner, conditions) : []));
}

function sourcesOf(built: string): readonly string[] {
  const [, stem, scriptExtensionPrefix, typesExtensionPrefix] =
    /^(.*)\.(?:([cm]?)js|d\.([cm]?)ts)$/su.exec(built) ?? [];
  if (stem === undefined) return [];
  const extensionPrefix = scriptExtensionPrefix ?? typesExtensionPrefix;
  return extensionPrefix ? [`${stem}.${extensionPrefix}ts`] : [`${stem}.tsx`, `${stem}.ts`];
}

interface PatternMatch {
  readonly value: unknown;
  /** Replaces `*` in a target with the text that the pattern's `*` matched. */
  fill(target: string): string;
}

/**
 * Looks up a name in a table such as `paths` or `exports`. An exact key wins, and otherwise the
 * matching pattern with the longest prefix before its `*`.
 */
function matchPattern(table: unknown, name: string): PatternMatch | undefined {
  const entries = entriesOf(table);
  const exactEntry = entries.find(([key]) => key === name);
  if (exactEntry !== undefined) return { value: exactEntry[1], fill: (target) => target };
  for (const [key, value] of entries.sort(([a], [b]) => b.indexOf('*') - a.indexOf('*') || b.length - a.length)) {
    const [prefix = '', suffix] = key.split('*');
    if (suffix === undefined || name.length < key.length - 1 || !name.startsWith(prefix) || !name.endsWith(suffix))
      continue;
    return { value, fill: (target) => target.split('*').join(name.slice(prefix.length, name.length - suffix.length)) };
  }
  return undefined;
}

function entriesOf(value: unknown): [string, unknown][] {
  return typeof value === 'object' && value !== null ? Object.entries(value) : [];
}

function toStringList(value: unknown): readonly string[] {
  return [value].flat().filter((item) => typeof item === 'string');
}
