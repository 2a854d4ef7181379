import {
  type Comment,
  type ExportAllDeclaration,
  type ExportDefaultDeclaration,
  type ExportNamedDeclaration,
  type ImportDeclaration,
  type Node,
  parseSync,
  type Statement,
  type TSEnumDeclaration,
  type TSInterfaceDeclaration,
  type TSSignature,
  type TSTypeAliasDeclaration,
  type VariableDeclaration,
  type VariableDeclarator,
} from 'oxc-parser';
import type { Diagnostics, SourceFile, SourceRange } from './diagnostic.ts';

/**
 * One parsed TypeScript file: a definition (`*.rpc.ts`), or a file that a definition imports. The
 * constructor reports syntax errors, and statements that are not allowed in a definition.
 */
export class DefinitionFile {
  readonly source: SourceFile;
  /** True for a definition that was passed to the generator, and false for an imported file. */
  readonly isInput: boolean;
  /** Whether the text parsed without errors. If it did not, declarations may be missing. */
  readonly isValid: boolean;
  readonly comments: readonly Comment[];
  readonly statements: readonly Statement[] = [];
  readonly scope: Scope;

  constructor(source: SourceFile, isInput: boolean, diagnostics: Diagnostics) {
    this.source = source;
    this.isInput = isInput;
    this.scope = new Scope(this, diagnostics);
    const excessOffset = findExcessiveNesting(source.text);
    if (excessOffset !== undefined) {
      this.isValid = false;
      this.comments = [];
      const range = rangeOf(this, { start: excessOffset, end: excessOffset + 1 });
      diagnostics.report(
        range,
        `more than ${MAX_BRACKET_DEPTH} brackets are open here`,
        'declare parts of the type by name',
      );
      return;
    }
    const lang = this.isAmbient ? 'dts' : source.path.endsWith('.tsx') ? 'tsx' : 'ts';
    const { errors, comments, program } = parseSync(source.path, source.text, { lang, sourceType: 'module' });
    this.isValid = errors.length === 0;
    this.comments = comments;
    for (const { message, labels, helpMessage } of errors) {
      const messageText = message.slice(0, 1).toLowerCase() + message.slice(1).replace(/\.$/u, '');
      diagnostics.report(
        rangeOf(this, labels[0] ?? { start: 0, end: 1 }),
        messageText,
        helpMessage ?? 'fix the syntax error',
      );
    }
    this.statements = program.body as readonly Statement[];
    for (const statement of this.statements) this.scope.add(statement);
  }

  /** Whether this is a declaration file, such as `index.d.ts`. */
  get isAmbient(): boolean {
    return /\.d\.[cm]?ts$/u.test(this.source.path);
  }

  /** The paths in the file's `/// <reference path="…" />` comments. */
  get references(): readonly string[] {
    return this.comments.flatMap(({ value }) => /^\/\s*<reference\s+path=["']([^"']+)/u.exec(value)?.[1] ?? []);
  }

  /** Whether the file belongs to an installed package, which users cannot edit. */
  get isInstalled(): boolean {
    return !this.isInput && this.source.path.includes('/node_modules/');
  }
}

/**
 * Returns the offset at which more than `MAX_BRACKET_DEPTH` brackets are open at once, or
 * `undefined` if that never happens. Such a file must not be parsed, because the native parser
 * would overflow its stack and crash the process.
 */
function findExcessiveNesting(text: string): number | undefined {
  let openBrackets = 0;
  for (const { 0: token, index } of text.matchAll(
    /\/\*[\s\S]*?\*\/|\/\/.*|'[^'\n]*'|"[^"\n]*"|=>|\s[<>]=?\s|[([{<)\]}>]/gu,
  )) {
    if (token.length > 1) continue;
    openBrackets = '([{<'.includes(token) ? openBrackets + 1 : Math.max(0, openBrackets - 1);
    if (openBrackets > MAX_BRACKET_DEPTH) return index;
  }
  return undefined;
}

const MAX_BRACKET_DEPTH = 1_000;

/**
 * The symbol table of a file, or of a namespace in a file. As in TypeScript, one name can be a
 * type, a namespace and a value at once.
 */
export class Scope {
  readonly file: DefinitionFile;
  /** The enclosing scope of a namespace; `undefined` for the scope of a file. */
  readonly parent: Scope | undefined;
  /** Interfaces, type aliases and enums, in the order of the file. */
  readonly declarations: Map<string, Declaration> = new Map();
  readonly namespaces: Map<string, Scope> = new Map();
  /** The scopes of the `declare module 'name'` blocks, by module name. */
  readonly declaredModules: Map<string, Scope> = new Map();
  readonly constants: Map<string, Constant> = new Map();
  /** Classes, functions and other variables, whose types the generator cannot read from syntax. */
  readonly others: Map<string, OtherStatement> = new Map();
  /** The names whose declaration begins with `export`. */
  readonly exported: Set<string> = new Set();
  /** Names that come from other modules, by their local name. */
  readonly imports: Map<string, ImportedName> = new Map();
  /**
   * The names that a separate statement exports, such as `export { A as B }`, by their exported
   * name. `export = A` is stored under the name `=`.
   */
  readonly reexports: Map<string, ImportedName> = new Map();
  /** The specifiers of the modules that are re-exported whole: `export type * from './more.ts'`. */
  readonly exportedModules: string[] = [];
  readonly #diagnostics: Diagnostics;
  /** The names of this namespace and the enclosing ones, concatenated; empty for a file. */
  readonly #namePrefix: string;

  constructor(
    file: DefinitionFile,
    diagnostics: Diagnostics,
    namespace?: { readonly parent: Scope; readonly name: string },
  ) {
    this.file = file;
    this.#diagnostics = diagnostics;
    this.parent = namespace?.parent;
    this.#namePrefix = namespace === undefined ? '' : `${namespace.parent.#namePrefix}${namespace.name}`;
  }

  /**
   * Adds the names that a statement declares, imports or exports.
   *
   * @param exportStart the offset of the `export` keyword, if the declaration has one
   */
  add(statement: Statement, exportStart?: number): void {
    for (const name of exportStart === undefined ? [] : declaredNames(statement)) this.exported.add(name);
    switch (statement.type) {
      case 'ImportDeclaration':
        return this.#addImport(statement);
      case 'ExportNamedDeclaration':
        return this.#addExport(statement);
      case 'ExportAllDeclaration':
        return this.#addExportAll(statement);
      case 'TSInterfaceDeclaration':
      case 'TSTypeAliasDeclaration':
      case 'TSEnumDeclaration':
        return this.#declare(statement, exportStart ?? statement.start);
      case 'TSModuleDeclaration':
        if (statement.id.type === 'Literal') return this.#addModule(statement.id.value, statement.body?.body ?? []);
        return this.#addNamespace(namePath(statement.id) ?? [], statement.body?.body ?? []);
      case 'VariableDeclaration':
        return statement.kind === 'const' ? this.#addConstants(statement) : this.#addOtherStatement(statement);
      case 'EmptyStatement':
        return;
      default:
        return this.#addOtherStatement(statement);
    }
  }

  #addImport(statement: ImportDeclaration): void {
    for (const specifier of statement.specifiers) {
      const isType =
        statement.importKind === 'type' || (specifier.type === 'ImportSpecifier' && specifier.importKind === 'type');
      if (!isType && this.file.isInput)
        this.#reportError(specifier, 'a definition can only import types', "write 'import type { … }'");
      const defaultImportName = specifier.type === 'ImportDefaultSpecifier' ? 'default' : undefined;
      const name = specifier.type === 'ImportSpecifier' ? nameOf(specifier.imported) : defaultImportName;
      this.imports.set(specifier.local.name, { name, specifier: statement.source.value });
    }
    if (statement.specifiers.length === 0 && this.file.isInput) {
      this.#reportError(
        statement,
        'a definition can only import types',
        'remove this import: definitions are never executed',
      );
    }
  }

  #addExport({ declaration, source, specifiers, start }: ExportNamedDeclaration): void {
    if (declaration !== null) this.add(declaration, start);
    for (const { exported, local } of specifiers)
      this.reexports.set(nameOf(exported), { name: nameOf(local), specifier: source?.value });
  }

  #addExportAll({ exported, source }: ExportAllDeclaration): void {
    if (exported === null) this.exportedModules.push(source.value);
    else this.reexports.set(nameOf(exported), { name: undefined, specifier: source.value });
  }

  #addDefaultExport(node: ExportDefaultDeclaration): void {
    const { declaration } = node;
    const [name] = declaration.type === 'Identifier' ? [declaration.name] : declaredNames(declaration as Statement);
    if (name === undefined) this.others.set('default', { scope: this, node });
    else if (declaration.type !== 'Identifier') this.add(declaration as Statement);
    this.reexports.set('default', { name: name ?? 'default', specifier: undefined });
  }

  #declare(node: Declaration['node'], statementStart: number): void {
    const { name } = node.id;
    const earlierDeclaration = this.declarations.get(name);
    if (earlierDeclaration === undefined) {
      this.declarations.set(name, {
        name: `${this.#namePrefix}${name}`,
        file: this.file,
        scope: this,
        node,
        statementStart,
      });
    } else if (
      !this.file.isInput &&
      earlierDeclaration.node.type === 'TSInterfaceDeclaration' &&
      node.type === 'TSInterfaceDeclaration'
    ) {
      this.declarations.set(name, { ...earlierDeclaration, node: mergeInterfaces(earlierDeclaration.node, node) });
    } else {
      this.#reportError(node.id, `duplicate declaration of '${name}'`, 'merge the declarations, or rename one of them');
    }
  }

  #addModule(specifier: string, statements: readonly Statement[]): void {
    const scope =
      this.declaredModules.get(specifier) ?? new Scope(this.file, this.#diagnostics, { parent: this, name: '' });
    this.declaredModules.set(specifier, scope);
    for (const statement of statements) scope.add(statement);
  }

  /** Adds a namespace. The first parameter has several names for a nested one: `namespace A.B`. */
  #addNamespace([name, ...inner]: readonly string[], statements: readonly Statement[]): void {
    if (name === undefined) return;
    const scope = this.namespaces.get(name) ?? new Scope(this.file, this.#diagnostics, { parent: this, name });
    this.namespaces.set(name, scope);
    if (inner.length > 0) scope.#addNamespace(inner, statements);
    else for (const statement of statements) scope.add(statement);
  }

  #addConstants({ declarations }: VariableDeclaration): void {
    for (const node of declarations) {
      if (node.id.type === 'Identifier') this.constants.set(node.id.name, { scope: this, node });
      else for (const name of boundNames(node.id)) this.others.set(name, { scope: this, node });
    }
  }

  #addOtherStatement(statement: Statement): void {
    const isClass = statement.type === 'ClassDeclaration';
    for (const name of declaredNames(statement)) this.others.set(name, { scope: this, node: statement });
    if (statement.type === 'ExportDefaultDeclaration') this.#addDefaultExport(statement);
    if (statement.type === 'TSExportAssignment' && statement.expression.type === 'Identifier')
      this.reexports.set('=', { name: statement.expression.name, specifier: undefined });
    if (
      statement.type === 'TSImportEqualsDeclaration' &&
      statement.moduleReference.type === 'TSExternalModuleReference'
    )
      this.imports.set(statement.id.name, { name: undefined, specifier: statement.moduleReference.expression.value });
    if (!this.file.isInput) return;
    if (isClass) this.#reportError(statement, 'classes are not supported', CLASS_HINT);
    else
      this.#reportError(
        statement,
        'a definition can only contain types, constants and type imports',
        'move this to another file',
      );
  }

  #reportError(node: Spanned, message: string, hint: string): void {
    this.#diagnostics.report(rangeOf(this.file, node), message, hint);
  }
}

/** The hint of the error about a class that is used as a type. */
export const CLASS_HINT = 'declare an interface with the properties to send';

/** An interface, type alias or enum. */
export interface Declaration {
  /** The name, prefixed with those of the enclosing namespaces: `ChatUsage` for `Chat.Usage`. */
  readonly name: string;
  readonly file: DefinitionFile;
  readonly scope: Scope;
  readonly node: TSInterfaceDeclaration | TSTypeAliasDeclaration | TSEnumDeclaration;
  /**
   * The offset at which the statement begins, including `export`. Its doc comment precedes this.
   */
  readonly statementStart: number;
}

/** A `const` declaration, whose type a definition can use through `typeof`. */
export interface Constant {
  readonly scope: Scope;
  readonly node: VariableDeclarator;
}

/** The declaration of a class, a function or a variable that only a type checker can read. */
export interface OtherStatement {
  readonly scope: Scope;
  readonly node: Statement | VariableDeclarator;
}

/** The target of an import or a re-export. */
export interface ImportedName {
  /** The name in the module that it comes from; `undefined` stands for the whole module. */
  readonly name: string | undefined;
  /** The specifier of that module; `undefined` if the name is declared in the same file. */
  readonly specifier: string | undefined;
}

/** Whether a scope exports a name without renaming it, so that other modules can import it. */
export function isExported({ exported, reexports }: Scope, name: string): boolean {
  const reexportClause = reexports.get(name);
  return (
    exported.has(name) ||
    (reexportClause !== undefined && reexportClause.specifier === undefined && reexportClause.name === name)
  );
}

/** Anything that has a start and an end offset in a source file, such as a syntax node. */
export interface Spanned {
  readonly start: number;
  readonly end: number;
}

/** Returns the source range of a syntax node, for use in a diagnostic. */
export function rangeOf(file: DefinitionFile, { start, end }: Spanned): SourceRange {
  return { file: file.source, start, end };
}

/**
 * Splits a dotted name such as `A.B.C`, in a type or an expression, into its parts. Returns
 * `undefined` for any other syntax.
 */
export function namePath(node: { readonly type: string }): readonly string[] | undefined {
  const { type, name, left, right, object, property, computed } = node as NameSyntax;
  if (type === 'Identifier') return [name];
  const [qualifier, lastSegment] =
    type === 'TSQualifiedName' ? [left, right] : type === 'MemberExpression' && !computed ? [object, property] : [];
  const path = qualifier && namePath(qualifier);
  return path && lastSegment && [...path, lastSegment.name];
}

type NameSyntax = { readonly type: string; readonly name: string; readonly computed?: boolean } & {
  readonly [Part in 'left' | 'right' | 'object' | 'property']?: NameSyntax;
};

/**
 * Merges two declarations of the same interface. TypeScript requires a property that appears in
 * both to have the same type, so only its first declaration is kept.
 */
function mergeInterfaces(first: TSInterfaceDeclaration, second: TSInterfaceDeclaration): TSInterfaceDeclaration {
  const keyOf = (member: TSSignature): unknown =>
    'key' in member && !member.computed ? nameOf(member.key as NamedNode) : member;
  const existingKeys = new Set(first.body.body.map(keyOf));
  const mergedMembers = [...first.body.body, ...second.body.body.filter((member) => !existingKeys.has(keyOf(member)))];
  return { ...first, extends: [...first.extends, ...second.extends], body: { ...first.body, body: mergedMembers } };
}

function declaredNames(statement: Statement): readonly string[] {
  const nodes = statement.type === 'VariableDeclaration' ? statement.declarations : [statement];
  return nodes.flatMap((node) => ('id' in node && node.id ? boundNames(node.id) : []));
}

function boundNames(node: Node | null): readonly string[] {
  if (node?.type === 'ObjectPattern')
    return node.properties.flatMap((one) => boundNames(one.type === 'Property' ? one.value : one));
  if (node?.type === 'ArrayPattern') return node.elements.flatMap(boundNames);
  if (node?.type === 'RestElement') return boundNames(node.argument);
  if (node?.type === 'AssignmentPattern') return boundNames(node.left);
  return (node && namePath(node)?.slice(0, 1)) ?? [];
}

type NamedNode = { readonly name?: string; readonly value?: unknown };

function nameOf(node: NamedNode): string {
  return node.name ?? String(node.value);
}
