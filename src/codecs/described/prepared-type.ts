import { memoize, tupleParts } from '../binary/type-parts.ts';
import type { LayoutComposite, LayoutField, LayoutType, LayoutUnion } from '../layout/layout.ts';
import { SCALAR_CHECKS, type ScalarCheck } from './check-scalars.ts';

/** A layout type, with everything that `conform` would otherwise derive again for each value. */
export interface PreparedType {
  readonly source: LayoutType;
  /** The name of a composite type, or the kind of any other type. */
  readonly kind: (typeof COMPOSITE_NAMES)[number] | LayoutType['kind'];
  /** The number that a reference names. */
  readonly index: number;
  readonly scalarCheck: ScalarCheck | undefined;
  /** The {@link primitiveBit} of each kind of primitive whose values are all valid. */
  readonly primitives: number;
  /** The inner types. A discriminated union has the type of its tag, and then its variants. */
  readonly parts: readonly PreparedType[];
  /** The type of an object's undeclared properties, or of a collection's items after `parts`. */
  readonly rest: PreparedType | undefined;
  /** Fields with literal types come first, because they quickly rule out most union members. */
  readonly fields: readonly { readonly name: string; readonly type: PreparedType; readonly optional: boolean }[];
  readonly names: ReadonlySet<string>;
  /** The names of removed fields, which earlier clients still send. */
  readonly removed: ReadonlySet<string>;
}

/** Prepares a type once. References are not followed, because their meaning depends on a table. */
export const prepareType: (type: LayoutType) => PreparedType = memoize((source) => {
  const { fields = [], parts = [], rest } = contentsOf(source);
  const activeFields = fields
    .filter(({ isReserved }) => !isReserved)
    .sort((a, b) => Number(b.type.kind === 'literals') - Number(a.type.kind === 'literals'));
  const kind = COMPOSITE_NAMES.find((name) => source.kind === 'composite' && source.name === name) ?? source.kind;
  const preparedParts = parts.map(prepareType);
  const members = UNION_KINDS.includes(kind) ? preparedParts : [];
  const ownPrimitives = PRIMITIVES_BY_TYPE.get(source.kind === 'scalar' ? source.name : kind) ?? 0;
  // Every kind gets the same properties, and a `kind` that is a constant and not parsed text. V8
  // then reads and compares them without a lookup.
  return {
    source,
    kind,
    index: source.kind === 'reference' ? Number(source.name) : -1,
    scalarCheck: source.kind === 'scalar' ? SCALAR_CHECKS.get(source.name) : undefined,
    primitives: members.reduce((bits, { primitives }) => bits | primitives, ownPrimitives),
    parts: preparedParts,
    rest: rest && prepareType(rest),
    fields: activeFields.map(({ name, type, optional }) => ({ name, type: prepareType(type), optional })),
    names: namesOf(activeFields),
    removed: namesOf(fields.filter(({ isReserved }) => isReserved)),
  };
});

/** Returns a different bit for a string, a number, a boolean and null, and 0 for other values. */
export function primitiveBit(value: unknown): number {
  if (typeof value === 'string') return STRING_BIT;
  if (typeof value === 'number') return NUMBER_BIT;
  if (typeof value === 'boolean') return BOOLEAN_BIT;
  return value === null ? NULL_BIT : 0;
}

const STRING_BIT = 1;
const NUMBER_BIT = 2;
const BOOLEAN_BIT = 4;
const NULL_BIT = 8;
const PRIMITIVES_BY_TYPE: ReadonlyMap<string, number> = new Map([
  ['string', STRING_BIT],
  ['number', NUMBER_BIT],
  ['boolean', BOOLEAN_BIT],
  ['null', NULL_BIT],
  ['nullable', NULL_BIT],
  ['json', STRING_BIT | NUMBER_BIT | BOOLEAN_BIT | NULL_BIT],
]);
/** The kinds that accept what one of their parts accepts. */
const UNION_KINDS: readonly string[] = ['choice', 'anyOf', 'nullable', 'undefinable'];

type Contents = { fields?: readonly LayoutField[]; parts?: readonly LayoutType[]; rest?: LayoutType | undefined };

function contentsOf(type: LayoutType): Contents {
  if (type.kind === 'struct') return type;
  if (type.kind === 'union') return { parts: unionParts(type) };
  if (type.kind !== 'composite') return {};
  const [first, second] = type.parts;
  if (type.name === 'list' || type.name === 'set' || type.name === 'record') return { rest: first };
  if (type.name === 'map') return { rest: { ...type, name: 'tuple' } };
  if (type.name === 'open') return { fields: first?.kind === 'struct' ? first.fields : [], rest: second };
  if (type.name !== 'tuple') return type;
  const { required, optional, rest } = tupleParts(type.parts);
  const undefinable = (part: LayoutType): LayoutComposite => ({ ...type, name: 'undefinable', parts: [part] });
  return { parts: [...required, ...optional.map(undefinable)], rest };
}

function unionParts({ discriminant, variants }: LayoutUnion): readonly LayoutType[] {
  const type: LayoutType = { kind: 'literals', values: variants.map(({ tag }) => tag) };
  const tagField = { name: discriminant, type, optional: false, isReserved: false };
  return [type, ...variants.map(({ fields }): LayoutType => ({ kind: 'struct', fields: [tagField, ...fields] }))];
}

function namesOf(fields: readonly LayoutField[]): ReadonlySet<string> {
  return fields.length === 0 ? NO_NAMES : new Set(fields.map(({ name }) => name));
}

const NO_NAMES: ReadonlySet<string> = new Set();
// biome-ignore format: one name on each line is harder to read
const COMPOSITE_NAMES = ['nullable', 'undefinable', 'limit', 'list', 'tuple', 'set', 'map', 'record', 'open', 'choice', 'anyOf'] as const;
