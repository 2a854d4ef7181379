import type { Expression, Node, TSType } from 'oxc-parser';
import { namePath, rangeOf, type Scope, type Spanned } from '../definition-files.ts';
import { docCommentBefore } from '../doc-comments.ts';
import type { FileSet, Resolution } from '../file-set.ts';
import { literalValue, numbersOfEnum } from '../lower/lower-constant.ts';
import { isLimit } from '../lower/lower-limits.ts';
import type { EnumModel } from '../model.ts';
import { childrenOf, isProperty, type PropertySyntax, propertyNameOf } from './find-declaration.ts';

/**
 * What a piece of source says, outside of its properties, that the compiler's types do not show.
 */
export interface Outline extends Source {
  /** Sized numbers and doc tags, such as `int32` and `@max`. */
  readonly limits: string[];
  /**
   * The scalars that a mapped type gives its properties whatever they had, as `string` in
   * `{ [K in keyof T]: string }`.
   */
  readonly replacements: string[];
  /** Enums and constants that give names to numbers. */
  readonly enums: EnumModel[];
  readonly uses: NameUse[];
  /** The declarations that it names. */
  readonly references: Source[];
  /** The properties of other types or values that it reads, as in `User['email']`. */
  readonly lookups: string[];
  readonly properties: PropertyOutline[];
}

export interface PropertyOutline {
  readonly name: string;
  readonly node: Node;
  /** The names of all properties of its object. */
  readonly siblings: readonly string[];
  /** The limits in its doc comment. */
  readonly tags: readonly string[];
  readonly value: Outline;
}

/** A name such as `a.b.c` where it is used. `first` is its first part. */
export interface NameUse extends Spanned {
  readonly first: string;
  readonly isInFunction: boolean;
}

/** A declaration, or a type where it is written. */
export interface Source {
  readonly node: Spanned;
  readonly scope: Scope;
  /** Where the doc comment of a declaration ends. */
  readonly statementStart?: number;
}

interface Context {
  readonly outline: Outline;
  /** The name of the nearest declaration or property. */
  readonly owner: Spanned & { readonly name: string };
  readonly isInFunction: boolean;
}

/** Reads the outline of each source once. It follows names, and evaluates nothing. */
export class Outlines {
  readonly #files: FileSet;
  readonly #known = new Map<Spanned, Outline>();

  constructor(files: FileSet) {
    this.#files = files;
  }

  of({ node, scope, statementStart }: Source): Outline {
    const known = this.#known.get(node);
    if (known !== undefined) return known;
    const outline = emptyOutline(node, scope);
    this.#known.set(node, outline);
    if (statementStart !== undefined) outline.limits.push(...limitTagsBefore(scope, statementStart));
    const { id } = node as { readonly id?: Node | null };
    this.#visit(node as Node, {
      outline,
      owner: id?.type === 'Identifier' ? id : { ...node, name: 'Enum' },
      isInFunction: false,
    });
    return outline;
  }

  #visit(node: Node, context: Context): void {
    const children = childrenOf(node);
    noteNumbers(node, children, context);
    if (node.type === 'TSMappedType' && node.typeAnnotation)
      context.outline.replacements.push(...fixedScalarsOf(node.typeAnnotation));
    if (node.type === 'TSIndexedAccessType' && node.indexType.type === 'TSLiteralType')
      context.outline.lookups.push(String(literalValue(node.indexType.literal)));
    if (node.type === 'TSImportType') {
      const path = (node.qualifier && namePath(node.qualifier)) ?? [];
      for (const meaning of ['type', 'value'] as const)
        this.#follow(
          this.#files.resolve(context.outline.scope, { path, meaning, specifier: node.source.value }),
          context.outline,
        );
    }
    const inner = node.type.includes('Function') ? { ...context, isInFunction: true } : context;
    const siblings = children.filter(isProperty).flatMap((child) => propertyNameOf(child) ?? []);
    for (const child of children) {
      if (isProperty(child)) this.#visitProperty(child, siblings, inner);
      else if (namePath(child) === undefined || isDeclaredName(child, node)) this.#visit(child, inner);
      else this.#visitName(child, node, inner);
    }
  }

  #visitProperty(node: PropertySyntax, siblings: readonly string[], context: Context): void {
    const name = propertyNameOf(node);
    if (name === undefined) return this.#visit(node, context);
    // `{ id: true }` selects a property that is declared elsewhere.
    if (typeof literalOf(node) === 'boolean') return;
    const value = emptyOutline(node, context.outline.scope);
    context.outline.properties.push({ name, node, siblings, tags: limitTagsBefore(value.scope, node.start), value });
    this.#visit(node, { ...context, outline: value, owner: { ...node.key, name } });
  }

  #visitName(node: Node, parent: Node, { outline, isInFunction }: Context): void {
    const path = namePath(node) as readonly [string, ...string[]];
    outline.uses.push({ start: node.start, end: node.end, first: path[0], isInFunction });
    const isCalled = parent.type === 'CallExpression' && parent.callee === node;
    // In a function, a plain name may be a destructured property.
    if (!isCalled) outline.lookups.push(...path.slice(isInFunction && path.length === 1 ? 0 : 1));
    const meaning = parent.type === 'TSTypeReference' || parent.type === 'TSInterfaceHeritage' ? 'type' : 'value';
    this.#follow(this.#files.resolve(outline.scope, { path, meaning }), outline);
  }

  #follow(found: Resolution, outline: Outline): void {
    if (found.kind === 'library' && /^(?:u?int\d+|float32)$/u.test(found.name)) outline.limits.push(found.name);
    // A whole module is a value too, as in `drizzle({ schema })`.
    const all = found.kind === 'namespace' ? this.#files.valuesOf(found.scope) : [found];
    outline.references.push(...all.flatMap((one) => sourceOf(one) ?? []).filter((source) => !isMachinery(source)));
  }
}

/** The doc tags before an offset that limit values, such as `@max`. */
function limitTagsBefore({ file }: Scope, offset: number): readonly string[] {
  return docCommentBefore(file, offset).tags.flatMap(({ name }) => (isLimit(name) ? [`@${name}`] : []));
}

function emptyOutline(node: Spanned, scope: Scope): Outline {
  return {
    node,
    scope,
    limits: [],
    replacements: [],
    enums: [],
    uses: [],
    references: [],
    lookups: [],
    properties: [],
  };
}

function sourceOf(found: Resolution): Source | undefined {
  if (found.kind === 'declaration') return found.declaration;
  if (found.kind === 'constant') return found.constant;
  return found.kind === 'other' ? found.statement : undefined;
}

/**
 * The functions, classes and generic types of a package compute types. Only its other declarations
 * hold models.
 */
function isMachinery({ node, scope }: Source): boolean {
  const { type, typeParameters } = node as { readonly type?: string; readonly typeParameters?: unknown };
  return (
    scope.file.isInstalled && (Boolean(typeParameters) || type === 'TSDeclareFunction' || type === 'ClassDeclaration')
  );
}

/** Whether an identifier declares a name or follows a dot, and so refers to nothing in scope. */
function isDeclaredName(node: Node, parent: Node): boolean {
  const { id, key, property, name, label, qualifier, params, computed } = parent as unknown as Readonly<
    Record<string, unknown>
  >;
  if ('value' in parent && parent.value === node) return false;
  return (
    [id, name, label, qualifier, ...(computed ? [] : [key, property]), params].flat().includes(node) ||
    childrenOf(node).some(({ type }) => type === 'TSTypeAnnotation')
  );
}

/** The scalars that a type results in where none of its conditions holds. */
function fixedScalarsOf(node: TSType): readonly string[] {
  if (node.type === 'TSConditionalType') return fixedScalarsOf(node.falseType);
  if (node.type === 'TSArrayType') return fixedScalarsOf(node.elementType);
  if (node.type === 'TSUnionType') return node.types.flatMap(fixedScalarsOf);
  return (
    /^TS(String|Number|BigInt)Keyword$/u
      .exec(node.type)
      ?.slice(1)
      .map((name) => name.toLowerCase()) ?? []
  );
}

/** Notes an enum, `const LOW = 0` and `{ Low: 0, High: 1 }`. */
function noteNumbers(node: Node, children: readonly Node[], { outline, owner }: Context): void {
  const entries =
    node.type === 'TSEnumDeclaration'
      ? [...numbersOfEnum(node)]
      : node.type === 'VariableDeclarator' && node.init !== null
        ? [['value', literalValue(withoutAssertion(node.init))] as const]
        : children.filter(isProperty).map((child) => [propertyNameOf(child), literalOf(child)] as const);
  const members = new Map(
    entries.flatMap(([name, value]) => (name !== undefined && typeof value === 'number' ? [[name, value]] : [])),
  );
  if (members.size > 0 && entries.every(([, value]) => value !== undefined))
    outline.enums.push({ name: owner.name, at: rangeOf(outline.scope.file, owner), members });
}

function withoutAssertion(node: Expression): Expression {
  return node.type === 'TSAsExpression' ? node.expression : node;
}

/** The value or type of a property, if that is a literal. */
function literalOf(node: PropertySyntax): ReturnType<typeof literalValue> {
  if (node.type === 'Property') return literalValue(withoutAssertion(node.value as Expression));
  const type = node.typeAnnotation?.typeAnnotation;
  return type?.type === 'TSLiteralType' ? literalValue(type.literal) : undefined;
}
