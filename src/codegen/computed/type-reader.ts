import { isTypedArrayName } from '../../rpc/wire/type-layout/typed-array-names.ts';
import type { Declaration, DefinitionFile } from '../definition-files.ts';
import type { FileSet } from '../file-set.ts';
import { INHERITED_NAMES } from '../lower/refusals.ts';
import { type LiteralValue, type Scalar, scalar } from '../model.ts';
import { literalText } from '../type-text.ts';
import type { Compiler, CompilerNode, CompilerSymbol, CompilerType, TypeFlag } from './compiler.ts';
import { enumAt, propertyAt } from './find-declaration.ts';
import { findUnsendable, isNever, type PropertyNode, presentPart, TOO_LARGE, type TypeNode } from './type-graph.ts';

/**
 * Copies the compiler's types into plain `TypeNode` objects. Each type is read only once, because
 * with TypeScript 7 every query is a round trip to another process.
 */
export class TypeReader {
  readonly #compiler: Compiler;
  readonly #files: FileSet;
  readonly #nodes = new Map<CompilerType, TypeNode>();
  /** The nesting depth of the type that is being read. */
  #depth = 0;

  constructor(compiler: Compiler, files: FileSet) {
    this.#compiler = compiler;
    this.#files = files;
  }

  read(type: CompilerType): TypeNode {
    const known = this.#nodes.get(type);
    if (known !== undefined) return known;
    if (this.#depth >= MAX_DEPTH) return TOO_LARGE;
    // A type may contain itself, so its node is registered before its content is read.
    const node = {} as TypeNode;
    if (!this.#is(type, 'Union')) this.#nodes.set(type, node);
    const content = this.#atDepth(this.#depth + 1, () => this.#content(type));
    const read = this.#is(type, 'Union') ? content : Object.assign(node, content);
    this.#nodes.set(type, read);
    return read;
  }

  #atDepth<T>(depth: number, read: () => T): T {
    const before = this.#depth;
    this.#depth = depth;
    const result = read();
    this.#depth = before;
    return result;
  }

  #content(type: CompilerType): TypeNode {
    const { checker, partsOf } = this.#compiler;
    if (this.#is(type, 'Any') && type !== checker.getAnyType()) return UNRESOLVED;
    if (this.#is(type, 'Any', 'Unknown'))
      return { kind: 'scalar', parts: [], type: { kind: 'scalar', scalar: 'json', isUnknown: true } };
    const plain = SCALARS.find(([flag]) => this.#is(type, flag));
    if (plain !== undefined) return scalarNode(plain[1]);
    if (this.#is(type, 'Union', 'Never', 'Null', 'Undefined', 'Void')) return this.#union(type);
    if (this.#is(type, 'StringLiteral', 'NumberLiteral', 'BigIntLiteral', 'BooleanLiteral')) return this.#literal(type);
    if (this.#is(type, 'TemplateLiteral'))
      return { kind: 'template', texts: type.texts ?? [], parts: partsOf(type).map((gap) => this.read(gap)) };
    if (!this.#is(type, 'Object', 'Intersection')) return unsendable(`has the type '${checker.typeToString(type)}'`);
    const parts = this.#is(type, 'Intersection') ? partsOf(type) : [type];
    // An object type that is intersected with a primitive is a brand, so only the primitive is
    // read.
    const primitive = parts.find((part) => !this.#is(part, 'Object', 'NonPrimitive'));
    if (primitive !== undefined) return this.#content(primitive);
    const tuple = parts.find((part) => checker.isTupleType(part));
    if (tuple !== undefined) return this.#tuple(tuple);
    return parts.flatMap((part) => this.#builtIn(part, type) ?? [])[0] ?? this.#object(type);
  }

  #literal(type: CompilerType): TypeNode {
    const literals = (value: LiteralValue, owner?: Declaration): TypeNode => ({
      kind: 'literals',
      parts: [],
      values: [value],
      owner,
    });
    if (this.#is(type, 'StringLiteral')) return literals(String(type.value));
    if (this.#is(type, 'NumberLiteral')) {
      const symbol = this.#is(type, 'EnumLiteral') ? type.getSymbol() : undefined;
      return literals(Number(type.value), symbol && this.#locate(this.#compiler.declarationsOf(symbol)[0], enumAt));
    }
    const text = this.#compiler.checker.typeToString(type);
    return literals(this.#is(type, 'BooleanLiteral') ? text === 'true' : BigInt(text.slice(0, -1)));
  }

  #union(type: CompilerType): TypeNode {
    const has = (...flags: TypeFlag[]): boolean => this.#membersOf(type).some((member) => this.#is(member, ...flags));
    const parts = mergeLiterals(this.#presentMembersOf(type).map((member) => this.read(member))).filter(
      (part) => !isNever(part),
    );
    let node: TypeNode = parts.length === 1 ? (parts[0] as TypeNode) : { kind: 'union', parts };
    if (has('Null')) node = parts.length === 0 ? scalarNode('null') : { kind: 'nullable', parts: [node] };
    return has('Undefined', 'Void') ? { kind: 'undefinable', parts: [node] } : node;
  }

  #tuple(type: CompilerType): TypeNode {
    const { api, elementFlagsOf } = this.#compiler;
    const flags = elementFlagsOf(type);
    const rest = flags.indexOf(api.ElementFlags.Rest);
    if (rest >= 0 && rest < flags.length - 1) return unsendable('is a tuple whose rest element is not last');
    const required = flags.filter((flag) => flag === api.ElementFlags.Required).length;
    return { kind: 'tuple', required, hasRest: rest >= 0, parts: this.#typeArguments(type, flags.length) };
  }

  /**
   * Reads a built-in object type: an array, a typed array, a date, a map or a set. Instances of
   * classes are refused, and any other object yields `undefined`. `whole` is the intersection that
   * `type` is part of.
   */
  #builtIn(type: CompilerType, whole: CompilerType): TypeNode | undefined {
    const { api, checker } = this.#compiler;
    const { name = '', flags = 0 } = type.getSymbol() ?? {};
    if (name === 'Buffer') return unsendable("is a 'Buffer'", 'as a Uint8Array');
    if (flags & api.SymbolFlags.Class) return unsendable(`is an instance of the class '${name}'`);
    if (name.startsWith('__')) return undefined;
    const hasMethod = (method: string): boolean =>
      checker.getPropertiesOfType(type).some((one) => one.name === method && one.flags & api.SymbolFlags.Method);
    if (name === 'Date' && hasMethod('getTime')) return scalarNode('date');
    if (name === 'Uint8Array') return scalarNode('bytes');
    if (isTypedArrayName(name)) return scalarNode(name);
    if (/^(?:Readonly)?Map$/u.test(name) && hasMethod('has'))
      return { kind: 'map', parts: this.#typeArguments(type, 2) };
    if (/^(?:Readonly)?Set$/u.test(name) && hasMethod('has'))
      return { kind: 'set', parts: this.#typeArguments(type, 1) };
    const item =
      checker.isArrayType(type) || (hasMethod('concat') && hasMethod('map')) ? whole.getNumberIndexType() : undefined;
    return item && { kind: 'list', parts: [this.read(item)] };
  }

  #object(type: CompilerType): TypeNode {
    const { api, checker, indexSignaturesOf } = this.#compiler;
    if (type.getCallSignatures().length + type.getConstructSignatures().length > 0) return FUNCTION;
    const all = checker.getPropertiesOfType(type);
    // An intersection of conflicting objects is not reduced to `never`. It only prints as `never`.
    if (all.length === 0 && checker.typeToString(type) === 'never') return { kind: 'union', parts: [] };
    if (all.some(({ flags }) => flags & api.SymbolFlags.Method))
      return unsendable(`has methods, as a '${checker.typeToString(type)}'`);
    const signatures = indexSignaturesOf(type);
    const index = signatures.find(({ keyType }) => isString(this.read(keyType)));
    if (signatures.some(({ valueType }) => valueType !== index?.valueType))
      return unsendable('is a record whose keys are not plain strings', 'as a Map');
    const parts = index === undefined ? [] : [this.read(index.valueType)];
    // Properties with symbol keys, which the compiler names `__@…`, are brands and are not sent.
    const symbols = all.filter(({ name }) => !name.startsWith('__@')).sort((a, b) => (a.name < b.name ? -1 : 1));
    if (index !== undefined && symbols.length === 0) return { kind: 'record', parts };
    const depth = this.#depth;
    let known: readonly PropertyNode[] | undefined;
    const properties = (): readonly PropertyNode[] => {
      known ??= this.#atDepth(depth, () =>
        this.#compiler.typesOf(symbols).flatMap((one, i) => this.#property(symbols[i] as CompilerSymbol, one) ?? []),
      );
      return known;
    };
    return { kind: 'object', parts, properties };
  }

  /**
   * Reads one property. Returns `undefined` for `name?: never` and `name: undefined`, which never
   * have a value.
   */
  #property(symbol: CompilerSymbol, actual: CompilerType): PropertyNode | undefined {
    const { api, declarationsOf } = this.#compiler;
    const { name, flags } = symbol;
    const optional = (flags & api.SymbolFlags.Optional) !== 0;
    const type = INHERITED_NAMES.has(name)
      ? unsendable('has a name that every object has', 'under another name')
      : this.read(actual);
    if (isNever(presentPart(type)) && (optional || !isNever(type))) return undefined;
    const [declaration, other] = declarationsOf(symbol);
    const declared = other === undefined ? this.#locate(declaration, propertyAt) : undefined;
    const property = { name, optional, type, declared };
    if (declared === undefined || findUnsendable(type) !== undefined) return { ...property, preserved: 'nothing' };
    if (declared.annotation === undefined || declaration?.type === undefined)
      return { ...property, preserved: declared.limits.length > 0 ? 'tags' : 'nothing' };
    const written = this.#compiler.checker.getTypeFromTypeNode(declaration.type);
    const [before, now] = [this.#presentMembersOf(written), this.#presentMembersOf(actual)];
    if (now.length > 0 && before.length === now.length && before.every((one) => now.includes(one)))
      return { ...property, preserved: 'type' };
    const fitsTags =
      declared.limits.length > 0 &&
      presentPart(type).parts.length > 0 &&
      presentPart(this.read(written)).kind === presentPart(type).kind;
    return { ...property, preserved: fitsTags ? 'tags' : 'nothing' };
  }

  #locate<T>(declaration: CompilerNode | undefined, find: (file: DefinitionFile, offset: number) => T): T | undefined {
    if (declaration?.name === undefined) return undefined;
    const { fileName } = declaration.getSourceFile();
    const file = /\.[cm]?tsx?$/u.test(fileName) ? this.#files.load(fileName) : undefined;
    return file && find(file, declaration.name.getStart());
  }

  #typeArguments(type: CompilerType, count: number): readonly TypeNode[] {
    const types = this.#compiler.checker.getTypeArguments(type).slice(0, count);
    return types.map((one) => this.read(one));
  }

  #membersOf(type: CompilerType): readonly CompilerType[] {
    return this.#is(type, 'Union') ? this.#compiler.partsOf(type) : [type];
  }

  #presentMembersOf(type: CompilerType): readonly CompilerType[] {
    return this.#membersOf(type).filter((member) => !this.#is(member, 'Never', 'Null', 'Undefined', 'Void'));
  }

  #is(type: CompilerType, ...flags: readonly TypeFlag[]): boolean {
    return flags.some((flag) => type.flags & this.#compiler.api.TypeFlags[flag]);
  }
}

/**
 * Merges the literal members of a union: one sorted node for the literals of each enum, and one for
 * all other literals. `true` and `false` together become `boolean`.
 */
function mergeLiterals(nodes: readonly TypeNode[]): readonly TypeNode[] {
  const literals = nodes.filter((node) => node.kind === 'literals');
  const isBoolean = [true, false].every((value) => literals.some(({ values }) => values.includes(value)));
  const merged = [...new Set(literals.map(({ owner }) => owner))].flatMap((owner): TypeNode[] => {
    const all = new Set(literals.filter((node) => node.owner === owner).flatMap(({ values }) => values));
    const values = [...all].filter((value) => !isBoolean || typeof value !== 'boolean');
    values.sort((a, b) => (literalText(a) < literalText(b) ? -1 : 1));
    return values.length === 0 ? [] : [{ kind: 'literals', parts: [], values, owner }];
  });
  return [...nodes.filter(({ kind }) => kind !== 'literals'), ...merged, ...(isBoolean ? [scalarNode('boolean')] : [])];
}

function isString(node: TypeNode): boolean {
  return node.kind === 'scalar' && node.type.kind === 'scalar' && node.type.scalar === 'string';
}

function scalarNode(name: Scalar): TypeNode {
  return { kind: 'scalar', parts: [], type: scalar(name) };
}

function unsendable(reason: string, instead = 'as plain data, such as a string or Json'): TypeNode {
  return {
    kind: 'unsendable',
    parts: [],
    reason,
    hint: `leave it out with Pick or Omit; if callers need it, add it again ${instead}`,
  };
}

/** The reason why a function cannot be sent. */
export const IS_FUNCTION = 'is a function';

const FUNCTION = unsendable(IS_FUNCTION);

const UNRESOLVED: TypeNode = {
  kind: 'unsendable',
  parts: [],
  reason: 'has a type that TypeScript cannot resolve',
  hint: "fix the errors that 'npx tsc --noEmit --skipLibCheck false' shows for it",
};

const SCALARS: readonly (readonly [TypeFlag, Scalar])[] = [
  ['String', 'string'],
  ['Number', 'number'],
  ['BigInt', 'bigint'],
  ['Boolean', 'boolean'],
  ['NonPrimitive', 'json'],
];

const MAX_DEPTH = 100;
