import type { LayoutType } from '../../codecs/layout/layout.ts';
import type { TypedArrayName } from '../../codecs/layout/typed-array-names.ts';
import type { Declaration } from '../sources/definition-files.ts';
import type { SourceRange } from '../sources/diagnostic.ts';
import { toPascalCase } from './identifiers.ts';

/**
 * The generator's intermediate representation of a type. It is independent of syntax, and codecs
 * are emitted from it.
 *
 * Objects, unions of objects and types without a compact binary layout are called shapes. Each
 * shape gets its own write and read functions, and may refer to itself. The code for all other
 * types is emitted inline.
 */
export type TypeModel =
  /** `isUnknown` is set for a `json` scalar that the definition writes as `unknown`. */
  | { readonly kind: 'scalar'; readonly scalar: Scalar; readonly isUnknown?: boolean }
  /** A union of literal values. The index of the value is sent. */
  | { readonly kind: 'literals'; readonly values: readonly LiteralValue[] }
  | { readonly kind: 'list'; readonly item: TypeModel; readonly readonly: boolean }
  | { readonly kind: 'set'; readonly item: TypeModel; readonly readonly?: boolean }
  /** `Map<K, V>`. */
  | { readonly kind: 'map'; readonly key: TypeModel; readonly value: TypeModel; readonly readonly?: boolean }
  /** `Record<string, V>` and `{ [key: string]: V }`. */
  | { readonly kind: 'record'; readonly value: TypeModel }
  | TupleModel
  /** `T | null`. */
  | { readonly kind: 'nullable'; readonly inner: TypeModel }
  /** `T | undefined` outside of an optional property, for example as a list item or a response. */
  | { readonly kind: 'undefinable'; readonly inner: TypeModel }
  /** A union whose members can all be told apart by `typeof`, `Array.isArray` or `instanceof`. */
  | { readonly kind: 'choice'; readonly members: readonly TypeModel[] }
  | LimitedModel
  | { readonly kind: 'shape'; readonly shape: Shape }
  | AliasModel;

/** A type that is not an alias. */
export type BareType = Exclude<TypeModel, AliasModel>;

/**
 * A tuple such as `[A, B?, ...C[]]`. The items from index `required` on are optional, and any
 * number of items of the type `rest` may follow the last one.
 */
export interface TupleModel {
  readonly kind: 'tuple';
  readonly items: readonly TypeModel[];
  readonly rest: TypeModel | undefined;
  /** How many items every value has. */
  readonly required: number;
  readonly readonly?: boolean;
}

/** A type whose values are restricted by doc tags such as `@max`. */
export interface LimitedModel {
  readonly kind: 'limited';
  readonly inner: TypeModel;
  readonly limits: Limits;
  /** The location of the `@pattern` tag, for warnings about the pattern. */
  readonly patternAt?: SourceRange | undefined;
}

/** The types that the runtime library writes and reads with a single function call. */
export type Scalar =
  | 'string'
  | 'number'
  | 'boolean'
  | 'bytes'
  | 'date'
  | 'bigint'
  | 'null'
  | 'int8'
  | 'int16'
  | 'int32'
  | 'uint8'
  | 'uint16'
  | 'uint32'
  | 'float32'
  | 'int64'
  | 'uint64'
  | TypedArrayName
  | 'json';

/** The value of a literal type, such as `'a'`, `1` or `true`. */
export type LiteralValue = string | number | boolean | bigint;

/**
 * The restrictions that doc tags put on values. `min` and `max` apply to numbers and bigints. The
 * lengths count the code points of a string, the bytes of a `Uint8Array`, or the items of a list,
 * set, map or record. `pattern` is a regular expression for strings.
 */
export interface Limits {
  readonly min?: number;
  readonly max?: number;
  readonly minLength?: number;
  readonly maxLength?: number;
  readonly pattern?: string;
}

/**
 * A type alias, such as `type Id = string`. An alias that directly names an object type or a union
 * of objects becomes a {@link Shape} with that name instead. `target` is the aliased type, and is
 * set once the alias has been lowered.
 */
export interface AliasModel {
  readonly kind: 'alias';
  /**
   * The declaration of the alias. It is `undefined` for a synthetic alias, which wraps a type in a
   * method signature and keeps its source text in `written`.
   */
  readonly declaration: Declaration | undefined;
  readonly written?: WrittenType | undefined;
  /** Set for a generic alias that is used with type arguments. */
  readonly expression?: TypeExpression | undefined;
  target: TypeModel | undefined;
}

/** A type exactly as it is written in the signature of a method. */
export interface WrittenType {
  readonly text: string;
  /** The names that the text refers to, which generated code must import. */
  readonly names: readonly TypeExport[];
}

/** A name that `types.ts` of a service exports, and where it comes from. */
export interface TypeExport {
  readonly name: string;
  /** The name in the module that it comes from; `undefined` for the whole module. */
  readonly original: string | undefined;
  readonly module: { readonly path: string } | { readonly specifier: string };
  readonly at: SourceRange;
}

/**
 * An object type, a union of object types, or a type without a compact binary layout. Types can
 * refer to each other, so a shape is created first and its `body` is set later.
 */
export interface Shape {
  /** The declaration that names the shape. Inline object types and derived types have none. */
  readonly declaration: Declaration | undefined;
  /** Set for a type that is derived from others, such as `Page<User>`. */
  readonly expression?: TypeExpression | undefined;
  /**
   * A PascalCase name: that of the declaration, or one that is derived from how the type is used,
   * such as `PageOfUser`.
   */
  readonly name: string;
  readonly at: SourceRange;
  body: ShapeBody | undefined;
  /** Whether some values of the shape may not be objects. This is known before `body` is set. */
  isMixed?: boolean;
  /**
   * Whether the shape is printed as `name` instead of its fields, although it has no declaration.
   */
  isKnownByName?: boolean;
  /** Whether the shape is an unnamed part of a type that the TypeScript compiler has evaluated. */
  readonly isComputed?: boolean;
}

/**
 * Describes a type that is derived from others: `Page<User>`, `Pick<User, 'id'>`, `User & Stamp`,
 * or an inline object type that mentions type parameters.
 */
export interface TypeExpression {
  readonly parts: readonly TypeModel[];
  /**
   * Returns the TypeScript text of the type, given the texts of its parts. If this is absent, the
   * type's fields are written out.
   */
  readonly text?: (parts: readonly string[]) => string;
  /** The generic declaration that the text names. */
  readonly declaration?: Declaration;
}

/** The content of a shape: an object, a discriminated union, or a self-describing type. */
export type ShapeBody =
  | ({ readonly kind: 'struct' } & FieldList)
  | { readonly kind: 'union'; readonly discriminant: string; readonly variants: readonly Variant[] }
  | DescribedBody;

/**
 * The body of a type without a compact layout. Its values are self-describing on the wire: they
 * carry their own property names and kinds.
 */
export type DescribedBody =
  /**
   * An object with an index signature. Properties that are not in `fields` have the type `rest`.
   */
  | { readonly kind: 'open'; readonly fields: readonly Field[]; readonly rest: TypeModel }
  /** A union whose members can only be told apart by inspecting the content of a value. */
  | { readonly kind: 'anyOf'; readonly members: readonly TypeModel[] };

/** Whether the values of a shape with this body are self-describing on the wire. */
export function isDescribedBody(body: ShapeBody | undefined): body is DescribedBody {
  return body?.kind === 'open' || body?.kind === 'anyOf';
}

/** The fields of an object type, both in declaration order and in wire order. */
export interface FieldList {
  readonly fields: readonly Field[];
  /**
   * The fields in the order of the lock file, including removed ones. Default: the order of
   * declaration.
   */
  readonly wire?: readonly Field[] | undefined;
}

/** A property of an object type, or a parameter of a method. */
export interface Field {
  readonly name: string;
  readonly type: TypeModel;
  readonly optional: boolean;
  /**
   * Whether the field is declared as `name?: T | undefined`, so `undefined` counts as leaving it
   * out.
   */
  readonly allowsUndefined: boolean;
  readonly at: SourceRange;
  /** The lines of its doc comment, if it has one. */
  readonly doc?: readonly string[];
  /**
   * The former type of an optional field that has been removed; such a field appears only in
   * `wire`. Its position stays reserved, and the value that old programs send there is skipped.
   */
  readonly reserved?: LayoutType;
  /** For a parameter, its type as it is written in the method's signature. */
  readonly written?: WrittenType;
  readonly loss?: Loss | undefined;
}

/** Something that a type declares, but that generated code would ignore. See `lower/losses.ts`. */
export interface Loss {
  /**
   * - `constraint`: a sized number or a validation constraint would not be checked.
   * - `content`: the content of a value would not be sent.
   * - `undeclared`: the field is a placeholder for a property that `declare module` adds, or that
   *   `Omit` fails to remove.
   */
  readonly kind: 'constraint' | 'content' | 'undeclared';
  /** The doc tags that are lost, such as `@max`. */
  readonly tags?: readonly string[];
  readonly at: SourceRange;
  readonly message: string;
  readonly hint: string;
}

/** One member of a discriminated union. Its fields do not include the discriminant. */
export interface Variant extends FieldList {
  /** The value of the discriminant. */
  readonly tag: LiteralValue;
}

/** The fields of an object in the order in which they are sent, including removed ones. */
export function wireFields({ fields, wire }: FieldList): readonly Field[] {
  return wire ?? fields;
}

/**
 * Returns the fields that a codec has to handle, in wire order. Removed fields at the end of the
 * list are left out. No other field follows them, so a reader can skip them in the same way as
 * unknown fields.
 */
export function codecFields(list: FieldList): readonly Field[] {
  const fields = wireFields(list);
  return fields.slice(0, fields.findLastIndex((field) => field.reserved === undefined) + 1);
}

/** Returns the model of a scalar type. */
export function scalar(name: Scalar): TypeModel {
  return { kind: 'scalar', scalar: name };
}

/** Follows a chain of aliases, and returns the first type that is not an alias. */
export function unwrapAlias(type: TypeModel): BareType {
  let currentType = type;
  while (currentType.kind === 'alias') {
    if (currentType.target === undefined) throw new Error(`The alias ${currentType.declaration?.name} was never read`);
    currentType = currentType.target;
  }
  return currentType;
}

/** Returns the underlying type, without any aliases and limits around it. */
export function withoutLimits(type: TypeModel): BareType {
  const unwrappedType = unwrapAlias(type);
  return unwrappedType.kind === 'limited' ? withoutLimits(unwrappedType.inner) : unwrappedType;
}

/** Whether a type is this scalar, apart from aliases and limits. */
export function isScalar(type: TypeModel, name: Scalar): boolean {
  const bareType = withoutLimits(type);
  return bareType.kind === 'scalar' && bareType.scalar === name;
}

/**
 * The maximum length of a string that has a `@pattern` but no `@maxLength`. At this length, a
 * pattern with quadratic running time takes about a millisecond.
 */
export const MAX_PATTERN_LENGTH = 1_000;

/**
 * Returns all layers of limits on a type, including those of nested aliases, the innermost first.
 */
export function limitsOf(type: LimitedModel): readonly LimitedModel[] {
  const innerType = unwrapAlias(type.inner);
  return innerType.kind === 'limited' ? [...limitsOf(innerType), type] : [type];
}

/**
 * Returns the limits of {@link limitsOf}, and adds the default maximum length if there is a
 * `@pattern` but no `@maxLength`.
 */
export function effectiveLimits(type: LimitedModel): readonly Limits[] {
  const declaredLimits = limitsOf(type).map(({ limits }) => limits);
  const needsDefaultLength =
    declaredLimits.some(({ pattern }) => pattern !== undefined) &&
    declaredLimits.every(({ maxLength }) => maxLength === undefined);
  return needsDefaultLength ? [...declaredLimits, { maxLength: MAX_PATTERN_LENGTH }] : declaredLimits;
}

/** Returns the types of a shape's fields or members, in order. */
export function typesIn(shape: Shape): readonly TypeModel[] {
  const { body } = shape;
  if (body?.kind === 'anyOf') return body.members;
  return [...fieldsIn(shape).map(({ type }) => type), ...(body?.kind === 'open' ? [body.rest] : [])];
}

/** Returns the fields of an object type, or of all variants of a discriminated union. */
export function fieldsIn({ body }: Shape): readonly Field[] {
  if (body === undefined || body.kind === 'anyOf') return [];
  return body.kind === 'union' ? body.variants.flatMap((variant) => variant.fields) : body.fields;
}

/**
 * Returns the direct parts of a type, such as the item type of a list. A shape has no parts here.
 */
export function partsOf(type: TypeModel): readonly TypeModel[] {
  switch (type.kind) {
    case 'scalar':
    case 'literals':
    case 'shape':
      return [];
    case 'list':
    case 'set':
      return [type.item];
    case 'map':
      return [type.key, type.value];
    case 'record':
      return [type.value];
    case 'tuple':
      return type.rest === undefined ? type.items : [...type.items, type.rest];
    case 'nullable':
    case 'undefinable':
    case 'limited':
      return [type.inner];
    case 'choice':
      return type.members;
    case 'alias':
      return type.target === undefined ? [] : [type.target];
  }
}

/**
 * Builds a PascalCase name for a list of types, such as `UserList` or `UserAndString`. A long name
 * is truncated.
 */
export function nameOfTypes(types: readonly TypeModel[]): string {
  return types.map(nameOfType).join('And').slice(0, MAX_NAME_LENGTH);
}

function nameOfType(type: TypeModel): string {
  switch (type.kind) {
    case 'shape':
      return type.shape.name;
    case 'alias':
      return type.declaration?.name ?? nameOfTypes(partsOf(type));
    case 'scalar':
      return toPascalCase(type.scalar);
    case 'literals':
      return type.values.map((value) => toPascalCase(String(value))).join('Or') || 'Literal';
    case 'limited':
      return nameOfType(type.inner);
    default:
      return `${nameOfTypes(partsOf(type))}${toPascalCase(type.kind)}`;
  }
}

const MAX_NAME_LENGTH = 60;

/** Returns the shapes in a type, without descending into the fields of those shapes. */
export function shapesIn(type: TypeModel): readonly Shape[] {
  return type.kind === 'shape' ? [type.shape] : partsOf(type).flatMap(shapesIn);
}

/** The model of a service, with everything that the emitters need. */
export interface ServiceModel {
  /**
   * The declared name, for example `ComputeService`. It is the first half of method names on the
   * wire.
   */
  readonly name: string;
  readonly at: SourceRange;
  readonly doc: readonly string[];
  readonly methods: readonly MethodModel[];
  readonly error: TypeModel | undefined;
  readonly writtenError?: WrittenType;
  /** What the service's `types.ts` exports. */
  readonly exports?: readonly TypeExport[];
  /** Whether the codec is emitted without static types for its values. See `withExports`. */
  readonly isUntyped?: boolean;
  readonly enums?: readonly EnumModel[];
}

/** The numeric members of an enum. An `as const` object counts as an enum. */
export interface EnumModel {
  readonly name: string;
  /** The location of the name in the enum's declaration. */
  readonly at: SourceRange;
  readonly members: ReadonlyMap<string, number>;
}

/** One method of a service. */
export interface MethodModel {
  readonly name: string;
  readonly kind: CallKind;
  readonly at: SourceRange;
  readonly doc: readonly string[];
  readonly request: RequestModel;
  /** `undefined` for a method that returns `Promise<void>`. */
  readonly response: TypeModel | undefined;
  readonly writtenResponse?: WrittenType | undefined;
  readonly idempotent: boolean;
  readonly safe: boolean;
  /** The path of the request field that `@ownerOf` names as the key, such as `message.room`. */
  readonly ownerOf: string | undefined;
  readonly maxAttempts: number | undefined;
  readonly timeoutMs: number | undefined;
}

/** The four kinds of call. */
export type CallKind = 'unary' | 'serverStreaming' | 'clientStreaming' | 'bidirectional';

/** What a client sends: parameters that are sent as one struct, or a stream of items. */
export type RequestModel =
  | {
      readonly kind: 'parameters';
      readonly parameters: readonly Field[];
      /** The parameters in the order of the lock file. See {@link FieldList}. */
      readonly wire?: readonly Field[] | undefined;
    }
  | {
      readonly kind: 'stream';
      readonly name: string;
      readonly item: TypeModel;
      readonly written?: WrittenType;
      /**
       * Whether the method has other parameters before the stream. If so, `item` is the wrapper
       * message that {@link uploadRequest} builds.
       */
      readonly isUpload?: boolean;
    };

/** The signature of an upload: a method that takes a stream in addition to other parameters. */
export interface UploadModel {
  readonly parameters: readonly Field[];
  /** The stream parameter, with the type of its items. */
  readonly stream: Field;
}

/** Builds the request of an upload, which is sent as a stream of `{ $parameters?, $item? }`. */
export function uploadRequest(method: string, { parameters, stream }: UploadModel): RequestModel {
  const { name, at } = stream;
  const makeStruct = (suffix: string, fields: readonly Field[]): TypeModel => ({
    kind: 'shape',
    shape: { declaration: undefined, name: `${toPascalCase(method)}${suffix}`, at, body: { kind: 'struct', fields } },
  });
  const optionalTraits = { optional: true, allowsUndefined: false, at };
  const itemType = makeStruct('Upload', [
    { name: '$parameters', type: makeStruct('UploadParameters', parameters), ...optionalTraits },
    { ...stream, name: '$item', ...optionalTraits },
  ]);
  return { kind: 'stream', name, item: itemType, isUpload: true };
}

/** The reverse of {@link uploadRequest}; `undefined` for other requests. */
export function uploadOf(request: RequestModel): UploadModel | undefined {
  if (request.kind !== 'stream' || request.isUpload !== true) return undefined;
  const fieldsOf = (type: TypeModel): readonly Field[] =>
    type.kind === 'shape' && type.shape.body?.kind === 'struct' ? type.shape.body.fields : [];
  const [parametersField, itemField] = fieldsOf(request.item) as readonly [Field, Field];
  return { parameters: fieldsOf(parametersField.type), stream: { ...itemField, name: request.name, optional: false } };
}

/**
 * Returns the top-level types of a service's messages, in order: the parameters or stream items and
 * the response of each method, and then the error type.
 */
export function rootTypesOf(service: ServiceModel): readonly TypeModel[] {
  const messageTypes = service.methods.flatMap(({ request, response }) => [
    ...(request.kind === 'stream' ? [request.item] : request.parameters.map(({ type }) => type)),
    response,
  ]);
  return [...messageTypes, service.error].filter((type) => type !== undefined);
}

/** The maximum number of literals or variants in a union with a compact layout. */
export const MAX_UNION_MEMBERS = 256;
