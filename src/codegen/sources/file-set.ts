import { findOrAdd } from '../../base/util/lists.ts';
import type { Compilers } from './compiler.ts';
import {
  CLASS_HINT,
  type Constant,
  type Declaration,
  DefinitionFile,
  type ImportedName,
  type OtherStatement,
  type Scope,
} from './definition-files.ts';
import type { Diagnostics } from './diagnostic.ts';

/** Which definitions to read, and how. Paths are absolute, with forward slashes. */
export interface FileSetOptions {
  /**
   * The paths of the definitions. A definition may only contain types, constants and type imports,
   * while the files that it imports may contain anything.
   */
  readonly inputs: readonly string[];
  /** The module that definitions import `Service` and `Stream` from, usually `rpcnet`. */
  readonly libraryModule: string;
  /** Returns the text of a file, or `undefined` if it does not exist. */
  readonly readFile: (path: string) => string | undefined;
  /**
   * Resolves an import of a package or path alias in `file` to the path of a file. Default: only
   * relative imports are found.
   */
  readonly findModule?: (file: string, specifier: string) => string | undefined;
  /**
   * The TypeScript compilers of the user's projects, for types that only a type checker can
   * evaluate. Default: such types are refused.
   */
  readonly compilers?: Compilers;
}

/** The result of resolving a name. */
export type Resolution =
  /**
   * `members` holds the rest of a dotted name: `['Red']` for `Color.Red`, if `Color` is an enum.
   */
  | { readonly kind: 'declaration'; readonly declaration: Declaration; readonly members: readonly string[] }
  | { readonly kind: 'constant'; readonly constant: Constant; readonly members: readonly string[] }
  /** A namespace or a whole module. */
  | { readonly kind: 'namespace'; readonly scope: Scope }
  /**
   * A type that RpcNet exports, such as `Stream` or `int32`. For an import of the whole library,
   * `name` is empty.
   */
  | { readonly kind: 'library'; readonly name: string }
  /** A class or a variable, or a name of the wrong kind, such as a namespace used as a type. */
  | {
      readonly kind: 'other';
      readonly what: 'class' | 'value' | 'namespace' | 'type';
      readonly file: DefinitionFile;
      readonly statement: OtherStatement | undefined;
    }
  /** The name is neither declared nor imported, so it may be a global such as `Date`. */
  | { readonly kind: 'global' }
  | { readonly kind: 'unresolved'; readonly message: string; readonly hint: string };

/** One use of a name, which may be dotted: `A.B.C`. */
export interface NameUse {
  readonly path: readonly string[];
  /** Whether a type or a value is looked up. A name after `typeof` is a value. */
  readonly meaning: 'type' | 'value';
  /** The module of `import('module').A`. */
  readonly specifier?: string | undefined;
}

interface NameLookup {
  readonly name: string;
  /** The kinds of declaration that are acceptable, in order of preference. */
  readonly meanings: readonly NameMeaning[];
  /** How many more imports may be followed. The limit ends circular re-exports. */
  readonly remainingHops: number;
}

type NameMeaning = 'type' | 'namespace' | 'value';

/** Name resolution: loads each file once, and follows names across imports and namespaces. */
export class FileSet {
  readonly #options: FileSetOptions;
  readonly #diagnostics: Diagnostics;
  readonly #files = new Map<string, DefinitionFile | undefined>();
  readonly #modules = new Map<DefinitionFile, Map<string, DefinitionFile | undefined>>();
  /**
   * A `declare module` block, or a namespace in it, may be spread over several files. This maps the
   * scope in each of those files to the scopes in all of them.
   */
  readonly #mergedScopes = new Map<Scope, readonly Scope[]>();
  /**
   * Caches the scope of each module that a `declare module` block may define, by file and
   * specifier.
   */
  readonly #scopes = new Map<string, Scope>();

  constructor(options: FileSetOptions, diagnostics: Diagnostics) {
    this.#options = options;
    this.#diagnostics = diagnostics;
  }

  load(path: string): DefinitionFile | undefined {
    return findOrAdd(this.#files, path, () => {
      const text = this.#options.readFile(path);
      const isInput = this.#options.inputs.includes(path);
      return text === undefined ? undefined : new DefinitionFile({ path, text }, isInput, this.#diagnostics);
    });
  }

  moduleOf(from: DefinitionFile, specifier: string): DefinitionFile | undefined {
    const modules = findOrAdd(this.#modules, from, () => new Map<string, DefinitionFile | undefined>());
    return findOrAdd(modules, specifier, () => this.#findFile(from.source.path, specifier));
  }

  /**
   * Returns `start` and the loaded files that can be reached from it through relative imports
   * alone.
   */
  relativeTo(start: DefinitionFile): ReadonlySet<DefinitionFile> {
    const files = new Set([start]);
    for (const file of files) {
      for (const [specifier, module] of this.#modules.get(file) ?? [])
        if (module && isRelative(specifier)) files.add(module);
    }
    return files;
  }

  /**
   * Resolves a name, starting in `scope` and continuing in the enclosing scopes. In each scope,
   * declarations take precedence over imports. A name that is not found is assumed to be a global.
   */
  resolve(scope: Scope, { path, meaning, specifier }: NameUse): Resolution {
    let resolution =
      specifier === undefined
        ? undefined
        : this.#followImport(scope, { name: undefined, specifier }, WHOLE_MODULE_LOOKUP);
    for (const [index, name] of path.entries()) {
      const meanings: readonly NameMeaning[] =
        index === path.length - 1 ? [meaning] : meaning === 'type' ? ['namespace'] : NAMESPACE_OR_VALUE;
      const lookup = { name, meanings, remainingHops: MAX_IMPORT_HOPS };
      if (resolution === undefined) resolution = this.#lookUp(scope, lookup);
      else if (resolution.kind === 'namespace')
        resolution = this.#exportOf(resolution.scope, lookup) ?? missingMember(path.slice(0, index).join('.'), name);
      else if (resolution.kind === 'library') resolution = { kind: 'library', name };
      else
        return resolution.kind === 'declaration' || resolution.kind === 'constant'
          ? { ...resolution, members: path.slice(index) }
          : resolution;
    }
    return resolution ?? GLOBAL_RESOLUTION;
  }

  /** The values that a module or namespace exports. */
  valuesOf(start: Scope): readonly Resolution[] {
    const scopes = new Set([start]);
    for (const { file, exportedModules } of scopes)
      for (const exportedScope of exportedModules.flatMap((specifier) => this.#scopeOf(file, specifier) ?? []))
        scopes.add(exportedScope);
    const exportedNames = [...scopes].flatMap(({ exported, reexports }) => [...exported, ...reexports.keys()]);
    return exportedNames.flatMap(
      (name) => this.#exportOf(start, { name, meanings: ['value'], remainingHops: MAX_IMPORT_HOPS }) ?? [],
    );
  }

  #lookUp(start: Scope, lookup: NameLookup): Resolution {
    let fallbackResolution: Resolution | undefined;
    for (let scope: Scope | undefined = start; scope !== undefined; scope = scope.parent) {
      const localResolution = this.#findDeclared(scope, lookup);
      if (localResolution !== undefined && localResolution.kind !== 'other') return localResolution;
      const importedName = scope.imports.get(lookup.name);
      if (importedName !== undefined) return this.#followImport(scope, importedName, lookup);
      fallbackResolution ??= localResolution;
    }
    return fallbackResolution ?? GLOBAL_RESOLUTION;
  }

  #followImport(scope: Scope, { name, specifier }: ImportedName, { meanings, remainingHops }: NameLookup): Resolution {
    if (remainingHops === 0)
      return unresolved(`circular re-export of '${name}'`, 'import it from the file that declares it');
    const lookup = { name: name ?? '', meanings, remainingHops: remainingHops - 1 };
    if (specifier === undefined) return this.#lookUp(scope, lookup);
    if (specifier === this.#options.libraryModule) return { kind: 'library', name: lookup.name };
    const moduleScope = this.#scopeOf(scope.file, specifier);
    if (moduleScope === undefined) return unresolved(`cannot find module '${specifier}'`, hintForMissing(specifier));
    if (name === undefined) return { kind: 'namespace', scope: moduleScope };
    const hint = moduleScope.declarations.has(name)
      ? `add 'export' to its declaration in '${specifier}'`
      : 'check the name';
    return (
      this.#exportOf(moduleScope, lookup) ??
      unresolved(`module '${specifier}' has no exported interface or type '${name}'`, hint)
    );
  }

  #exportOf(start: Scope, lookup: NameLookup): Resolution | undefined {
    const { name } = lookup;
    // Two files may `export *` from each other. The set ensures that each scope is visited once.
    const scopes = new Set(this.#mergedScopes.get(start) ?? [start]);
    for (const scope of scopes) {
      const localResolution = this.#findDeclared(scope, lookup);
      if (scope.exported.has(name)) return localResolution;
      const exportAssignment = scope.reexports.get('=');
      const reexportedName = scope.reexports.get(name) ?? (name === 'default' ? exportAssignment : undefined);
      if (reexportedName !== undefined) return this.#followImport(scope, reexportedName, lookup);
      // In a namespace or a declaration file, a name can be visible without `export`.
      if (
        localResolution !== undefined &&
        (scope.parent !== undefined || (scope.file.isAmbient && scope.reexports.size === 0))
      )
        return localResolution;
      const exportedScopes = scope.exportedModules.map((specifier) => this.#scopeOf(scope.file, specifier));
      for (const exportedScope of [scope.namespaces.get(exportAssignment?.name ?? ''), ...exportedScopes])
        if (exportedScope !== undefined) scopes.add(exportedScope);
    }
    return undefined;
  }

  #findDeclared(scope: Scope, lookup: NameLookup): Resolution | undefined {
    const resolutions = (this.#mergedScopes.get(scope) ?? [scope]).flatMap(
      (part) => findDeclaredIn(part, lookup) ?? [],
    );
    if (resolutions.filter(({ kind }) => kind === 'declaration').length > 1)
      return unresolved(
        `'${lookup.name}' is declared in several files`,
        'declare an interface with the properties to send',
      );
    return resolutions.find(({ kind }) => kind !== 'other') ?? resolutions[0];
  }

  /**
   * Returns the scope of an imported module. That is normally the scope of its file. If the file of
   * a package exports nothing, the module is looked for in `declare module 'name'` blocks.
   */
  #scopeOf(from: DefinitionFile, specifier: string): Scope | undefined {
    const file = this.moduleOf(from, specifier);
    if (file === undefined) return undefined;
    const { exported, reexports, exportedModules } = file.scope;
    if (isRelative(specifier) || exported.size + reexports.size + exportedModules.length > 0) return file.scope;
    return findOrAdd(this.#scopes, JSON.stringify([file.source.path, specifier]), () => {
      const moduleScopes = this.#withReferencedFiles(file).flatMap(
        ({ scope }) => scope.declaredModules.get(specifier) ?? [],
      );
      this.#mergeScopes(moduleScopes);
      return moduleScopes[0] ?? file.scope;
    });
  }

  #withReferencedFiles(start: DefinitionFile): readonly DefinitionFile[] {
    const files = new Set([start]);
    for (const { references, source } of files) {
      for (const file of references.map((path) => this.load(resolvePath(source.path, path))))
        if (file !== undefined) files.add(file);
    }
    return [...files];
  }

  #mergeScopes(parts: readonly Scope[]): void {
    if (parts.length < 2) return;
    for (const partScope of parts) this.#mergedScopes.set(partScope, parts);
    const namespaceNames = new Set(parts.flatMap(({ namespaces }) => [...namespaces.keys()]));
    for (const name of namespaceNames) this.#mergeScopes(parts.flatMap(({ namespaces }) => namespaces.get(name) ?? []));
  }

  /**
   * Finds and loads the file of an import. A relative import is tried through `readFile` before
   * `findModule`, because `readFile` may read from a git revision instead of the disk.
   */
  #findFile(from: string, specifier: string): DefinitionFile | undefined {
    for (const path of isRelative(specifier)
      ? sourcePathsOf(resolvePath(from, FOLDER_SPECIFIER.test(specifier) ? `${specifier}/index` : specifier))
      : []) {
      const file = this.load(path);
      if (file !== undefined) return file;
    }
    const path = this.#options.findModule?.(from, specifier);
    return path !== undefined && TYPESCRIPT_FILE.test(path) ? this.load(path) : undefined;
  }
}

function findDeclaredIn(
  { declarations, namespaces, constants, others, file }: Scope,
  { name, meanings }: NameLookup,
): Resolution | undefined {
  const [declaration, scope, constant] = [declarations.get(name), namespaces.get(name), constants.get(name)];
  for (const meaning of meanings) {
    if (declaration && (meaning === 'type' || declaration.node.type === 'TSEnumDeclaration'))
      return { kind: 'declaration', declaration, members: [] };
    if (scope && meaning === 'namespace') return { kind: 'namespace', scope };
    if (constant && meaning === 'value') return { kind: 'constant', constant, members: [] };
  }
  const statement = others.get(name);
  const declarationKind =
    (statement && (statement.node.type === 'ClassDeclaration' ? 'class' : 'value')) ??
    (constant && 'value') ??
    (scope && 'namespace') ??
    (declaration && 'type');
  return declarationKind && { kind: 'other', what: declarationKind, file, statement };
}

/** The error text and hint for each kind of name that cannot be used as a type. */
export const NOT_A_TYPE: Readonly<
  Record<Extract<Resolution, { kind: 'other' }>['what'], readonly [what: string, hint: string]>
> = {
  class: ['a class: classes are not supported', CLASS_HINT],
  value: ['a value, not a type', 'use an interface or a type alias'],
  namespace: ['a namespace, not a type', 'name a type in it'],
  type: ['not declared in a namespace', "for the type of a property, write Type['name']"],
};

function unresolved(message: string, hint: string): Resolution {
  return { kind: 'unresolved', message, hint };
}

function hintForMissing(specifier: string): string {
  if (specifier.startsWith('node:')) return 'the types of Node.js are not read: declare the properties to send';
  return isRelative(specifier) ? 'check the path' : INSTALL_HINT;
}

function missingMember(namespace: string, name: string): Resolution {
  return unresolved(`'${namespace || 'import(…)'}' has no exported member '${name}'`, 'check the name');
}

/** Whether an import specifier is a relative path. */
export function isRelative(specifier: string): boolean {
  return specifier.startsWith('.');
}

/**
 * Returns the TypeScript files that a relative import may refer to, in the order in which to try
 * them.
 */
function sourcePathsOf(path: string): readonly string[] {
  const [, pathStem, extensionPrefix] = /^(.*)\.([cm]?)jsx?$/su.exec(path) ?? [];
  if (pathStem !== undefined)
    return [`${pathStem}.${extensionPrefix}ts`, `${pathStem}.tsx`, `${pathStem}.d.${extensionPrefix}ts`];
  return TYPESCRIPT_FILE.test(path)
    ? [path]
    : [path, `${path}/index`].flatMap((base) => [`${base}.ts`, `${base}.tsx`, `${base}.d.ts`]);
}

/** Resolves a relative import specifier against the folder of `file`. */
export function resolvePath(file: string, specifier: string): string {
  const pathSegments = file.split('/').slice(0, -1);
  for (const segment of specifier.split('/')) {
    if (segment === '..') pathSegments.pop();
    else if (segment !== '.' && segment !== '') pathSegments.push(segment);
  }
  return pathSegments.join('/');
}

/**
 * Matches specifiers such as `./m/`, `.` and `..`, which name a folder even if a file has the same
 * name.
 */
const FOLDER_SPECIFIER = /(?:^|\/)\.{0,2}$/u;
const TYPESCRIPT_FILE = /\.(?:[cm]?ts|tsx)$/u;
const INSTALL_HINT = "install the package and its types, or check 'paths' in tsconfig.json";
const GLOBAL_RESOLUTION: Resolution = { kind: 'global' };
const MAX_IMPORT_HOPS = 32;
const NAMESPACE_OR_VALUE: readonly NameMeaning[] = ['namespace', 'value'];
const WHOLE_MODULE_LOOKUP: NameLookup = { name: '', meanings: ['namespace'], remainingHops: MAX_IMPORT_HOPS };
