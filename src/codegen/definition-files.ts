import {
  type Comment,
  type ExportAllDeclaration,
  type ExportNamedDeclaration,
  type ImportDeclaration,
  parseSync,
  type Statement,
  type TSInterfaceDeclaration,
  type TSTypeAliasDeclaration,
} from 'oxc-parser';
import type { Diagnostics, SourceFile, SourceRange } from './diagnostic.ts';

/** Which definitions to read, and how. Paths are absolute, with forward slashes. */
export interface FileSetOptions {
  /** The definitions. They hold types only; the files they import from may hold anything. */
  readonly inputs: readonly string[];
  /** The module that definitions import `Service` and `Stream` from, usually `rpcnet`. */
  readonly libraryModule: string;
  /** Returns the text of a file, or `undefined` if it does not exist. */
  readonly readFile: (path: string) => string | undefined;
}

/** What a name in a file stands for. */
export type Resolution =
  | { readonly kind: 'declaration'; readonly declaration: Declaration }
  /** A type of the library itself, such as `Stream` or `int32`. */
  | { readonly kind: 'library'; readonly name: string }
  /** An enum, a class or the like of a definition, which has been reported already. */
  | { readonly kind: 'refused' }
  /** Neither declared nor imported: perhaps a global such as `Date`. */
  | { readonly kind: 'global' }
  | { readonly kind: 'unresolved'; readonly reason: string; readonly hint: string };

/** Loads each file once and follows names across relative imports. */
export class FileSet {
  readonly #options: FileSetOptions;
  readonly #diagnostics: Diagnostics;
  readonly #files = new Map<string, DefinitionFile | undefined>();

  constructor(options: FileSetOptions, diagnostics: Diagnostics) {
    this.#options = options;
    this.#diagnostics = diagnostics;
  }

  load(path: string): DefinitionFile | undefined {
    if (this.#files.has(path)) return this.#files.get(path);
    const text = this.#options.readFile(path);
    const isInput = this.#options.inputs.includes(path);
    const file = text === undefined ? undefined : new DefinitionFile({ path, text }, isInput, this.#diagnostics);
    this.#files.set(path, file);
    return file;
  }

  /** Finds what `name` stands for in `file`: its own declarations first, then imports, then globals. */
  resolve(file: DefinitionFile, name: string): Resolution {
    const declaration = file.declarations.get(name);
    if (declaration !== undefined) return { kind: 'declaration', declaration };
    const imported = file.imports.get(name);
    if (imported !== undefined) return this.#follow(file, imported, MAX_HOPS);
    const unsupported = file.unsupported.get(name);
    if (unsupported === undefined) return { kind: 'global' };
    return file.isInput ? { kind: 'refused' } : unsupportedName(name, unsupported);
  }

  #follow(file: DefinitionFile, { name, specifier }: ImportedName, hops: number): Resolution {
    if (hops === 0)
      return { kind: 'unresolved', reason: `circular re-export of '${name}'`, hint: 'import it from the file that declares it' };
    if (name === undefined) {
      const hint = "write 'import type { Name } from …'";
      return { kind: 'unresolved', reason: 'default and namespace imports are not supported', hint };
    }
    if (specifier === this.#options.libraryModule) return { kind: 'library', name };
    if (specifier === undefined) return this.#followLocal(file, name, hops);
    if (!specifier.startsWith('.')) {
      const reason = `cannot use '${name}' from the package '${specifier}': only relative imports are supported`;
      return { kind: 'unresolved', reason, hint: 'declare the type in a file of your own' };
    }
    const target = this.#loadRelative(file, specifier);
    if (target === undefined) return { kind: 'unresolved', reason: `cannot find module '${specifier}'`, hint: 'check the path' };
    const found = this.#findExport(target, name, hops);
    if (found !== undefined) return found;
    const unsupported = target.unsupported.get(name);
    if (unsupported !== undefined) return unsupportedName(name, unsupported);
    const hint = target.declarations.has(name) ? `add 'export' to its declaration in '${specifier}'` : 'check the name';
    return { kind: 'unresolved', reason: `module '${specifier}' has no exported interface or type '${name}'`, hint };
  }

  /** An `export { Name }` of something that the file declares or imports. */
  #followLocal(file: DefinitionFile, name: string, hops: number): Resolution {
    const declaration = file.declarations.get(name);
    if (declaration !== undefined) return { kind: 'declaration', declaration };
    const imported = file.imports.get(name);
    return imported === undefined ? { kind: 'global' } : this.#follow(file, imported, hops - 1);
  }

  /** What a file exports under a name: a declaration of its own, or one from another file. */
  #findExport(start: DefinitionFile, name: string, hops: number): Resolution | undefined {
    // Files may export everything of each other, so each is looked at once.
    const files = new Set([start]);
    for (const file of files) {
      const declaration = file.declarations.get(name);
      if (declaration?.exported === true) return { kind: 'declaration', declaration };
      const reexported = file.reexports.get(name);
      if (reexported !== undefined) return this.#follow(file, reexported, hops - 1);
      for (const specifier of file.exportedModules) {
        const module = specifier.startsWith('.') ? this.#loadRelative(file, specifier) : undefined;
        if (module !== undefined) files.add(module);
      }
    }
    return undefined;
  }

  #loadRelative(from: DefinitionFile, specifier: string): DefinitionFile | undefined {
    const base = resolvePath(from.source.path, specifier);
    for (const path of [base.replace(/\.js$/u, '.ts'), `${base}.ts`, `${base}/index.ts`]) {
      const file = path.endsWith('.ts') ? this.load(path) : undefined;
      if (file !== undefined) return file;
    }
    return undefined;
  }
}

/** The path that a relative import in a file leads to. */
export function resolvePath(file: string, specifier: string): string {
  const parts = file.split('/').slice(0, -1);
  for (const part of specifier.split('/')) {
    if (part === '..') parts.pop();
    else if (part !== '.' && part !== '') parts.push(part);
  }
  return parts.join('/');
}

function unsupportedName(name: string, kind: UnsupportedKind): Resolution {
  const [what, hint] = UNSUPPORTED[kind];
  return { kind: 'unresolved', reason: `'${name}' is ${what}`, hint };
}

/** A declaration whose values cannot be sent. */
type UnsupportedKind = 'enum' | 'class' | 'namespace' | 'value';

const UNSUPPORTED: Readonly<Record<UnsupportedKind, readonly [what: string, hint: string]>> = {
  enum: ['an enum: enums are not supported', "use a union of string literals: type Level = 'low' | 'high'"],
  class: ['a class: classes are not supported', 'declare an interface with the properties to send'],
  namespace: ['a namespace: namespaces are not supported', 'export the type from a module instead'],
  value: ['a value, not a type', 'use an interface or a type alias'],
};

const MAX_HOPS = 32;

/** One parsed file: its declarations, and where its other names come from. Syntax errors are reported, and what a definition may not hold. */
export class DefinitionFile {
  readonly source: SourceFile;
  /** Whether this is a definition, and not a file that one imports. */
  readonly isInput: boolean;
  /** Whether the text is valid TypeScript; otherwise declarations may be missing. */
  readonly isValid: boolean;
  readonly comments: readonly Comment[];
  /** Interfaces and type aliases by name, in the order of the file. */
  readonly declarations: Map<string, Declaration> = new Map();
  /** Names that come from other modules, by their local name. */
  readonly imports: Map<string, ImportedName> = new Map();
  /** Names that the file exports apart from their declaration. */
  readonly reexports: Map<string, ImportedName> = new Map();
  /** The modules whose every export the file exports: `export type * from './more.ts'`. */
  readonly exportedModules: string[] = [];
  /** Names of enums, classes and other declarations whose values cannot be sent. */
  readonly unsupported: Map<string, UnsupportedKind> = new Map();
  readonly #diagnostics: Diagnostics;

  constructor(source: SourceFile, isInput: boolean, diagnostics: Diagnostics) {
    this.source = source;
    this.isInput = isInput;
    this.#diagnostics = diagnostics;
    const tooDeep = deepBracket(source.text);
    if (tooDeep !== undefined) {
      this.isValid = false;
      this.comments = [];
      this.#report(
        { start: tooDeep, end: tooDeep + 1 },
        `more than ${MAX_BRACKETS} brackets are open here`,
        'declare parts of the type by name',
      );
      return;
    }
    const { errors, comments, program } = parseSync(source.path, source.text, { lang: 'ts', sourceType: 'module' });
    this.isValid = errors.length === 0;
    this.comments = comments;
    for (const { message, labels, helpMessage } of errors) {
      const text = message.slice(0, 1).toLowerCase() + message.slice(1).replace(/\.$/u, '');
      this.#report(labels[0] ?? { start: 0, end: 1 }, text, helpMessage ?? 'fix the syntax error');
    }
    for (const statement of program.body) this.#add(statement as Statement);
  }

  #add(statement: Statement): void {
    switch (statement.type) {
      case 'ImportDeclaration':
        return this.#addImport(statement);
      case 'ExportNamedDeclaration':
        return this.#addExport(statement);
      case 'ExportAllDeclaration':
        return this.#addExportAll(statement);
      case 'TSInterfaceDeclaration':
      case 'TSTypeAliasDeclaration':
        return this.#declare(statement, statement.start, false);
      case 'EmptyStatement':
        return;
      default:
        return this.#refuse(statement);
    }
  }

  #addImport(statement: ImportDeclaration): void {
    for (const specifier of statement.specifiers) {
      const isType = statement.importKind === 'type' || (specifier.type === 'ImportSpecifier' && specifier.importKind === 'type');
      if (!isType && this.isInput) {
        this.#report(specifier, 'a definition can only import types', "write 'import type { … }'");
      }
      const name = specifier.type === 'ImportSpecifier' ? nameOf(specifier.imported) : undefined;
      this.imports.set(specifier.local.name, { name, specifier: statement.source.value });
    }
    if (statement.specifiers.length === 0 && this.isInput) {
      this.#report(statement, 'a definition can only import types', 'remove this import: definitions are never executed');
    }
  }

  #addExport({ declaration, source, specifiers, start }: ExportNamedDeclaration): void {
    if (declaration?.type === 'TSInterfaceDeclaration' || declaration?.type === 'TSTypeAliasDeclaration') {
      this.#declare(declaration, start, true);
    } else if (declaration !== null) {
      this.#refuse(declaration);
    }
    for (const { exported, local } of specifiers) {
      this.reexports.set(nameOf(exported), { name: nameOf(local), specifier: source?.value });
    }
  }

  #addExportAll(statement: ExportAllDeclaration): void {
    if (statement.exported === null) this.exportedModules.push(statement.source.value);
    else if (this.isInput) this.#report(statement, "'export * as' is not supported", "write 'export type { Name } from …'");
  }

  #declare(node: Declaration['node'], statementStart: number, exported: boolean): void {
    const { name } = node.id;
    if (this.declarations.has(name))
      this.#report(node.id, `duplicate declaration of '${name}'`, 'merge the declarations, or rename one of them');
    else this.declarations.set(name, { name, file: this, node, statementStart, exported });
  }

  #refuse(statement: Unsupported): void {
    const kind = UNSUPPORTED_KINDS[statement.type] ?? 'value';
    for (const { id } of [statement, ...(statement.declarations ?? [])]) {
      if (typeof id === 'object' && id !== null && 'name' in id && typeof id.name === 'string') this.unsupported.set(id.name, kind);
    }
    if (!this.isInput) return;
    if (kind === 'enum') this.#report(statement, 'enums are not supported', UNSUPPORTED.enum[1]);
    else if (kind === 'class') this.#report(statement, 'classes are not supported', UNSUPPORTED.class[1]);
    else this.#report(statement, 'a definition can only contain interfaces, type aliases and type imports', 'move this to another file');
  }

  #report(node: Spanned, message: string, hint: string): void {
    this.#diagnostics.report(rangeOf(this, node), message, hint);
  }
}

/** Where too many brackets are open at once: the parser would overflow its stack and end the process. Brackets in text and comments count too. */
function deepBracket(text: string): number | undefined {
  let open = 0;
  for (const { 0: bracket, index } of text.matchAll(/=>|[([{<)\]}>]/gu)) {
    if (bracket === '=>') continue;
    open = '([{<'.includes(bracket) ? open + 1 : Math.max(0, open - 1);
    if (open > MAX_BRACKETS) return index;
  }
  return undefined;
}

const MAX_BRACKETS = 1_000;

/** An interface or type alias of a file. */
export interface Declaration {
  readonly name: string;
  readonly file: DefinitionFile;
  readonly node: TSInterfaceDeclaration | TSTypeAliasDeclaration;
  /** Where the statement begins, `export` included: doc comments stand before it. */
  readonly statementStart: number;
  readonly exported: boolean;
}

/** A name that is declared elsewhere. */
export interface ImportedName {
  /** Its name over there; `undefined` for a default import or a namespace. */
  readonly name: string | undefined;
  /** The module; `undefined` for a name of the same file. */
  readonly specifier: string | undefined;
}

/** Anything with a place in the source. */
export interface Spanned {
  readonly start: number;
  readonly end: number;
}

/** The range of a syntax node. */
export function rangeOf(file: DefinitionFile, { start, end }: Spanned): SourceRange {
  return { file: file.source, start, end };
}

/** A statement that a definition may not hold. */
interface Unsupported extends Spanned {
  readonly type: string;
  readonly id?: unknown;
  readonly declarations?: readonly { readonly id: unknown }[];
}

const UNSUPPORTED_KINDS: Readonly<Record<string, UnsupportedKind>> = {
  TSEnumDeclaration: 'enum',
  ClassDeclaration: 'class',
  TSModuleDeclaration: 'namespace',
};

function nameOf(node: { readonly name?: string; readonly value?: unknown }): string {
  return node.name ?? String(node.value);
}

/** A doc comment, without its stars. */
export interface DocComment {
  /** The text, tags included. */
  readonly lines: readonly string[];
  readonly tags: readonly DocTag[];
}

/** One `@name text` of a doc comment. */
export interface DocTag extends Spanned {
  readonly name: string;
  /** What follows the name up to the next tag on the same line. */
  readonly text: string;
  readonly commentStart: number;
}

/** The doc comment before `offset`, with at most other comments in between; empty if there is none. */
export function docCommentBefore(file: DefinitionFile, offset: number): DocComment {
  const doc = commentsBefore(file, offset).find((comment) => isDoc(comment) && !isTrailing(file, comment));
  return doc === undefined ? { lines: [], tags: [] } : { lines: linesOf(doc.value.slice(1)), tags: tagsOf(file, doc) };
}

/** The tags in and before a declaration that belong to no declaration, property or method: on a parameter, say, or before another doc comment. */
export function strayTags({ file, node, statementStart }: Declaration): readonly DocTag[] {
  const used = new Set([statementStart, ...memberStarts(node)].flatMap((at) => docCommentBefore(file, at).tags.map(({ start }) => start)));
  const first = commentsBefore(file, statementStart).at(-1)?.start ?? statementStart;
  return file.comments
    .filter((comment) => (isDoc(comment) || lacksStar(comment)) && comment.start >= first && comment.end <= node.end)
    .flatMap((comment) => tagsOf(file, comment))
    .filter(({ start }) => !used.has(start));
}

function memberStarts(root: object): readonly number[] {
  const starts: number[] = [];
  const nodes = [root];
  for (const node of nodes) {
    const { type, start } = node as { readonly type?: string; readonly start: number };
    if (type === 'TSPropertySignature' || type === 'TSMethodSignature') starts.push(start);
    for (const part of Object.values(node)) if (typeof part === 'object' && part !== null) nodes.push(part);
  }
  return starts;
}

/** The comments with only white space between them and `offset`, the nearest first. */
function commentsBefore({ source: { text }, comments }: DefinitionFile, offset: number): readonly Comment[] {
  const run: Comment[] = [];
  for (const comment of comments.filter(({ end }) => end <= offset).reverse()) {
    if (text.slice(comment.end, run.at(-1)?.start ?? offset).trim() !== '') break;
    run.push(comment);
  }
  return run;
}

/** Whether it ends a line that has a property or method: then it is not meant for the next one. */
function isTrailing({ source: { text } }: DefinitionFile, { start, end }: Comment): boolean {
  const line = text.slice(text.lastIndexOf('\n', start) + 1, start).trim();
  return line !== '' && !/(\{|\*\/)$/u.test(line) && /^[ \t]*[\r\n]/u.test(text.slice(end, end + 200));
}

function isDoc({ type, value }: Comment): boolean {
  return type === 'Block' && value.startsWith('*');
}

/** A block comment that begins with a tag was meant as a doc comment. */
function lacksStar({ type, value }: Comment): boolean {
  return type === 'Block' && value.trimStart().startsWith('@');
}

function linesOf(value: string): string[] {
  const lines = value.split(/\r?\n/u).map((line, index) => (index === 0 ? line.trim() : line.replace(/^\s*\* ?/u, '').trimEnd()));
  while (lines[0] === '') lines.shift();
  while (lines.at(-1) === '') lines.pop();
  return lines;
}

function tagsOf({ source }: DefinitionFile, comment: Comment): DocTag[] {
  return [...source.text.slice(comment.start, comment.end - 2).matchAll(TAG)].map((match) => {
    const start = comment.start + match.index;
    const { name = 'pattern', pattern, text = '' } = match.groups as Readonly<Record<string, string | undefined>>;
    return { name, text: (pattern ?? text).trim(), commentStart: comment.start, start, end: start + match[0].trimEnd().length };
  });
}

/** A tag and what follows it up to the next one, unless it is in backticks or names a package; a pattern may have an `@` in it and ends with its line, or before a tag after white space. */
const TAG =
  /(?<![\w@{]|\W`(?=[^`\n]*`))@(?:pattern\b(?<pattern>(?:(?!\s@[A-Za-z]+\b)[^\n\r])*)|(?![\w-]+\/)(?<name>[A-Za-z]\w*)(?<text>[^@\n\r]*))/gu;
