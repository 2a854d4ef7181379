import { rangeOf } from '../definition-files.ts';
import {
  type Field,
  type LiteralValue,
  nameOfTypes,
  type Shape,
  type ShapeBody,
  type TypeModel,
  unwrapAlias,
} from '../model.ts';
import { literalText } from '../type-text.ts';
import { optionality } from './lower-object.ts';
import type { TypeAt, TypeLowering, TypePlace, TypeReference } from './lower-type.ts';
import { bodyOfObjects, membersOf, UNDEFINED, unionOf } from './lower-union.ts';
import { INHERITED_NAMES, inheritedName, needsChecker } from './refusals.ts';
import { isObjectType, type ObjectType, type Selection } from './shapes.ts';

const KEYED_TYPES: ReadonlySet<string> = new Set(['Pick', 'Omit', 'Record', 'Exclude', 'Extract']);

/** The supported utility types of TypeScript. */
export const UTILITY_TYPES: ReadonlySet<string> = new Set([
  'Partial',
  'Required',
  'Readonly',
  'NonNullable',
  ...KEYED_TYPES,
]);

/** Lowers `Partial<T>`, `Pick<T, K>` and the like to the resulting type. */
export function lowerUtility(
  lowering: TypeLowering,
  { path, node, args }: TypeReference,
  place: TypePlace,
): TypeModel | undefined {
  const name = path.join('.');
  const [first, second] = args;
  const isKeyed = KEYED_TYPES.has(name);
  if (first === undefined || args.length !== (isKeyed ? 2 : 1)) {
    const hint = `write ${name}<${name === 'Record' ? 'string, T' : isKeyed ? "T, 'a' | 'b'" : 'T'}>`;
    return lowering.refuse(node, place, {
      message: `'${name}' requires ${isKeyed ? 'two type arguments' : 'one type argument'}`,
      hint,
    });
  }
  const utility = new Utility(lowering, name, { node, place });
  if (name === 'Record' && first.type === 'TSNeverKeyword') return utility.emptyObject();
  const subject = lowering.lowerPart(first, place, name === 'Record' ? 'Key' : '');
  const argument =
    second?.type === 'TSUndefinedKeyword' && name === 'Exclude'
      ? UNDEFINED
      : second && lowering.lowerItem(second, place, 'Value');
  if (subject === undefined || (second !== undefined && argument === undefined)) return undefined;
  if (name === 'Record') return utility.record(subject, argument as TypeModel);
  if (name === 'Exclude' || name === 'Extract') return utility.filter(subject, argument as TypeModel);
  if (name === 'NonNullable') return utility.nonNullable(subject);
  if (name !== 'Readonly') return utility.derive(subject, argument);
  // The model marks only lists and tuples as read-only here. Whether a field is read-only makes no
  // difference on the wire.
  const bare = unwrapAlias(subject);
  return bare.kind === 'list' || bare.kind === 'tuple' ? { ...bare, readonly: true } : subject;
}

/** Evaluates one use of a utility type, such as `Pick<User, 'id'>`. */
class Utility {
  readonly #lowering: TypeLowering;
  readonly #name: string;
  readonly #at: TypeAt;

  constructor(lowering: TypeLowering, name: string, { node, place }: TypeAt) {
    this.#lowering = lowering;
    this.#name = name;
    this.#at = { node, place: { ...place, naming: undefined } };
  }

  /** Lowers `Record<never, T>`, which is an object without properties. */
  emptyObject(): TypeModel {
    this.#lowering.requireUntypedCodec();
    return this.#lowering.shapes.create(this.#at, {
      expression: { parts: [] },
      read: () => ({ kind: 'struct', fields: [] }),
    });
  }

  /**
   * Lowers `Exclude` and `Extract`. The second argument may only have literals, `null` and
   * `undefined`.
   */
  filter(subject: TypeModel, argument: TypeModel): TypeModel | undefined {
    const named = membersOf(argument).flatMap(plainValues);
    if (named.includes(NOT_A_LITERAL))
      return this.#lowering.refuse(
        this.#at.node,
        this.#at.place,
        needsChecker(`'${this.#name}' of other types than literals`),
      );
    const keeps = (value: PlainValue): boolean => named.includes(value) === (this.#name === 'Extract');
    const kept = membersOf(subject).flatMap((member): readonly TypeModel[] => {
      const bare = unwrapAlias(member);
      if (bare.kind === 'literals')
        return bare.values.filter(keeps).map((value) => ({ kind: 'literals', values: [value] }));
      return plainValues(member).some(keeps) ? [member] : [];
    });
    this.#lowering.requireUntypedCodec();
    return unionOf(this.#lowering, kept, this.#at);
  }

  nonNullable(type: TypeModel): TypeModel | undefined {
    const bare = unwrapAlias(type);
    if (bare.kind === 'nullable' || bare.kind === 'undefinable') return this.nonNullable(bare.inner);
    if (bare.kind !== 'scalar' || bare.scalar !== 'null') return type;
    return this.#refuse('nothing is left of this type without null', 'remove it');
  }

  record(key: TypeModel, value: TypeModel): TypeModel | undefined {
    const bare = unwrapAlias(key);
    if (bare.kind === 'scalar' && bare.scalar === 'string') return { kind: 'record', value };
    const names = literalNames(key);
    if (bare.kind === 'literals' && bare.values.some((value) => typeof value === 'number'))
      this.#lowering.requireUntypedCodec();
    if (names === undefined)
      return this.#refuse("the keys of a 'Record' must be string or string literals", 'use Map<K, T> for other keys');
    const inherited = names.find((name) => INHERITED_NAMES.has(name));
    const { node, place } = this.#at;
    if (inherited !== undefined) return this.#lowering.refuse(node, place, inheritedName(inherited));
    const at = rangeOf(place.scope.file, node);
    return this.#lowering.shapes.create(this.#at, {
      key: `Record ${JSON.stringify(names)} ${this.#lowering.keys.keyOf(value)}`,
      expression: { parts: [key, value], text: (parts) => `Record<${parts.join(', ')}>` },
      read: () => ({
        kind: 'struct',
        fields: names.map((name) => ({ name, type: value, optional: false, allowsUndefined: false, at })),
      }),
    });
  }

  /**
   * Lowers `Partial`, `Required`, `Pick` and `Omit`. `argument` holds the keys for the last two.
   */
  derive(subject: TypeModel, argument: TypeModel | undefined): TypeModel | undefined {
    const name = this.#name;
    const bare = unwrapAlias(subject);
    // As in TypeScript, `Partial<T | null>` is `Partial<T> | null`.
    if (argument === undefined && (bare.kind === 'nullable' || bare.kind === 'undefinable')) {
      const inner = this.derive(bare.inner, undefined);
      return inner === undefined ? undefined : { kind: bare.kind, inner };
    }
    if (bare.kind === 'record' && argument === undefined) {
      const { type: inner } = optionality(bare.value, true);
      return { kind: 'record', value: name === 'Partial' ? { kind: 'undefinable', inner } : inner };
    }
    const keys = argument === undefined ? [] : literalNames(argument);
    if (keys === undefined)
      return this.#refuse(
        `the second type argument of '${name}' must be property names`,
        "write them as string literals: 'a' | 'b'",
      );
    if (bare.kind !== 'shape' || !isObjectType(bare))
      return this.#refuse(`'${name}' requires an object type`, `use the type without ${name}`);
    const selected = keys.length === 0 ? '' : `, ${keys.map(literalText).join(' | ')}`;
    const at = { ...this.#at, place: { ...this.#at.place, inlineName: `${name}Of${nameOfTypes([subject])}` } };
    return this.#lowering.shapes.create(at, {
      key: `${name} ${this.#lowering.keys.keyOf(bare)} ${JSON.stringify([...keys].sort())}`,
      expression: { parts: [subject], text: ([part]) => `${name}<${part}${selected}>` },
      read: (shape) => this.#body(bare.shape, { keys, shape }) ?? { kind: 'struct', fields: [] },
    });
  }

  #body(
    source: Shape,
    { keys, shape }: { readonly keys: readonly string[]; readonly shape: Shape },
  ): ShapeBody | undefined {
    const name = this.#name;
    const { shapes } = this.#lowering;
    // The properties that `Pick` and `Omit` leave out are not lowered, so they may have any type.
    const selection: Selection | undefined = KEYED_TYPES.has(name)
      ? { keeps: (key) => keys.includes(key) === (name === 'Pick') }
      : undefined;
    const body = selection === undefined ? shapes.bodyOf(source) : undefined;
    if (name === 'Required' && body?.kind === 'union')
      return { ...body, variants: body.variants.map(({ tag, fields }) => ({ tag, fields: fields.map(toRequired) })) };
    const objects = shapes.objectsOf({ kind: 'shape', shape: source }, selection);
    if (objects === undefined)
      return this.#refuse(`'${source.name}' circularly references itself`, 'write the properties out');
    if (objects.length > 1 && selection !== undefined)
      return this.#refuse(
        `'${name}' cannot be applied to a union of objects`,
        `apply ${name} to the members of the union that need it`,
      );
    const unknown =
      name === 'Pick' ? keys.find((key) => objects[0]?.fields.every((field) => field.name !== key)) : undefined;
    if (unknown !== undefined)
      this.#refuse(`property '${unknown}' does not exist on type '${source.name}'`, 'check the spelling');
    if (name === 'Omit' && objects[0]?.rest !== undefined) this.#warnOfIndexSignature(source, keys);
    const change = name === 'Partial' ? toOptional : name === 'Required' ? toRequired : (field: Field): Field => field;
    const changed = objects.map(
      ({ fields, rest }): ObjectType => ({ fields: fields.map(change), rest: name === 'Pick' ? undefined : rest }),
    );
    return bodyOfObjects(this.#lowering, changed, { ...this.#at, shape });
  }

  #warnOfIndexSignature(source: Shape, keys: readonly string[]): void {
    const { file } = this.#at.place.scope;
    if (file.isInstalled) return;
    const message = `'Omit' does not keep ${keys.map(literalText).join(', ')} from being sent, because '${source.name}' has an index signature`;
    this.#lowering.diagnostics.warn(rangeOf(file, this.#at.node), message, 'name the properties to send with Pick');
  }

  #refuse(message: string, hint: string): undefined {
    return this.#lowering.refuse(this.#at.node, this.#at.place, { message, hint });
  }
}

/**
 * Lists the values of a union member that is a literal, `null` or `undefined`. Any other type
 * yields the placeholder `NOT_A_LITERAL`.
 */
function plainValues(type: TypeModel): readonly PlainValue[] {
  const bare = unwrapAlias(type);
  if (bare === UNDEFINED) return [undefined];
  if (bare.kind === 'literals') return bare.values;
  return [bare.kind === 'scalar' && bare.scalar === 'null' ? null : NOT_A_LITERAL];
}

type PlainValue = LiteralValue | null | undefined | typeof NOT_A_LITERAL;

const NOT_A_LITERAL: unique symbol = Symbol('no value');

function toOptional(field: Field): Field {
  const { type, allowsUndefined } = optionality(field.type, true);
  return { ...field, type, optional: true, allowsUndefined: field.allowsUndefined || allowsUndefined };
}

function toRequired(field: Field): Field {
  return { ...field, optional: false, allowsUndefined: false };
}

/**
 * Returns the property names in a union of string or number literals; `undefined` for any other
 * type.
 */
function literalNames(type: TypeModel): readonly string[] | undefined {
  const bare = unwrapAlias(type);
  if (bare.kind !== 'literals') return undefined;
  return bare.values.every((value) => typeof value === 'string' || typeof value === 'number')
    ? bare.values.map(String)
    : undefined;
}
