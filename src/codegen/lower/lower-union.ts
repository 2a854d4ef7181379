import type { TSType, TSUnionType } from 'oxc-parser';
import {
  type Field,
  type LiteralValue,
  type Shape,
  type ShapeBody,
  scalar,
  type TypeModel,
  unwrapAlias,
  withoutLimits,
} from '../model.ts';
import { SCALAR_TEXTS } from '../type-text.ts';
import type { TypeAt, TypeLowering, TypePlace } from './lower-type.ts';
import { REFUSED_SYNTAX, type TypeRefusal } from './refusals.ts';
import { type ObjectType, objectBody } from './shapes.ts';

/** Lowers `A | B`. */
export function lowerUnion(lowering: TypeLowering, node: TSUnionType, place: TypePlace): TypeModel | undefined {
  const nodes = flatten(node.types).filter(({ type }) => type !== 'TSNeverKeyword');
  const values = nodes.filter(({ type }) => type !== 'TSNullKeyword' && type !== 'TSUndefinedKeyword');
  const models = values.map((member, index) => lowering.lowerPart(member, place, values.length === 1 ? '' : index + 1));
  if (models.includes(undefined)) return undefined;
  const has = (keyword: string): boolean => nodes.some(({ type }) => type === keyword);
  const absent = [...(has('TSNullKeyword') ? [NULL] : []), ...(has('TSUndefinedKeyword') ? [UNDEFINED] : [])];
  return unionOf(lowering, [...(models as TypeModel[]), ...absent], { node, place });
}

/** Removes the parentheses and nesting of a union. */
function flatten(types: readonly TSType[]): TSType[] {
  return types.flatMap((type) => {
    const bare = type.type === 'TSParenthesizedType' ? type.typeAnnotation : type;
    return bare.type === 'TSUnionType' ? flatten(bare.types) : [bare];
  });
}

/**
 * Builds the union of types. All literals are merged into one member, and all object types into
 * another. The union gets a compact binary layout if the members can then be told apart by
 * `typeof`, `Array.isArray` or their class, and the objects by a discriminant. Otherwise its values
 * are sent in the self-describing format. `null` and `undefined` do not become members, but
 * `nullable` and `undefinable` wrappers around the result.
 */
export function unionOf(
  lowering: TypeLowering,
  types: readonly TypeModel[],
  { node, place }: TypeAt,
): TypeModel | undefined {
  const all = types.flatMap(membersOf);
  const [hasNull, hasUndefined] = [all.includes(NULL), all.includes(UNDEFINED)];
  /** The members, indexed by type key so that equal types appear only once. */
  const members = new Map<string, TypeModel>();
  for (const member of all.filter((type) => type !== NULL && type !== UNDEFINED)) {
    const key = lowering.keys.keyOf(member);
    if (!members.has(key)) members.set(key, member);
  }
  if (members.size === 0 && !hasNull)
    return lowering.refuse(
      node,
      place,
      REFUSED_SYNTAX[hasUndefined ? 'TSUndefinedKeyword' : 'TSNeverKeyword'] as TypeRefusal,
    );
  const inner = hasNull || hasUndefined ? { ...place, naming: undefined } : place;
  const merged = members.size === 0 ? NULL : mergeMembers(lowering, [...members.values()], { node, place: inner });
  const bare = unwrapAlias(merged);
  // A JSON value can already be null, so it needs no `nullable` wrapper.
  const holdsNull = bare.kind === 'scalar' && (bare.scalar === 'json' || bare.scalar === 'null');
  const nullable: TypeModel = hasNull && !holdsNull ? { kind: 'nullable', inner: merged } : merged;
  return hasUndefined ? { kind: 'undefinable', inner: nullable } : nullable;
}

/**
 * Returns the members of a union, including {@link NULL} and {@link UNDEFINED}. Any other type is
 * its own only member. A shape is not split, even if it is a union of objects.
 */
export function membersOf(type: TypeModel): readonly TypeModel[] {
  const bare = unwrapAlias(type);
  if (bare === UNDEFINED) return [UNDEFINED];
  if (bare.kind === 'nullable') return [...membersOf(bare.inner), NULL];
  if (bare.kind === 'undefinable') return [...membersOf(bare.inner), UNDEFINED];
  if (bare.kind === 'choice') return bare.members.flatMap(membersOf);
  return [bare.kind === 'scalar' && bare.scalar === 'null' ? NULL : type];
}

const NULL: TypeModel = scalar('null');

/** A placeholder for `undefined` in a list of union members. It is not a valid type by itself. */
export const UNDEFINED: TypeModel = { kind: 'choice', members: [] };

/**
 * Combines the distinct members of a union into one type. The literals among them are merged into
 * one member, and the object types into another.
 */
function mergeMembers(lowering: TypeLowering, members: readonly TypeModel[], at: TypeAt): TypeModel {
  if (members.length === 1) return members[0] as TypeModel;
  const kinds: readonly string[] = members.map((member) => unwrapAlias(member).kind);
  const shapes = members.filter((_, index) => kinds[index] === 'shape');
  if (shapes.length === members.length) return mergeShapes(lowering, shapes, at);
  const literals = mergeLiterals(members);
  const isFirst = (index: number): boolean => kinds.indexOf(kinds[index] as string) === index;
  const merged = members.flatMap((member, index) =>
    kinds[index] !== 'literals' ? [member] : isFirst(index) && literals ? [literals] : [],
  );
  const distinct = merged.filter((member) => !shapes.includes(member) || member === shapes[0]);
  const descriptions = distinct.flatMap(describeValues);
  const areDistinguishable =
    distinct.length === 1 || (!descriptions.includes('json') && new Set(descriptions).size === descriptions.length);
  const hasTooMany = literals?.kind === 'literals' && literals.values.length > MAX_MEMBERS;
  if (!areDistinguishable || hasTooMany || shapes.some(isMixed)) return describedUnion(lowering, merged, at);
  if (distinct.length === 1) return distinct[0] as TypeModel;
  const place = { ...at.place, inlineName: `${at.place.inlineName}Object`, naming: undefined };
  const objects = shapes.length > 1 ? mergeShapes(lowering, shapes, { node: at.node, place }) : shapes[0];
  return {
    kind: 'choice',
    members: distinct.map((member) => (member === shapes[0] ? (objects as TypeModel) : member)),
  };
}

/**
 * Creates a union whose values are sent in the self-describing format. With no members, it is
 * `never`.
 */
export function describedUnion(lowering: TypeLowering, members: readonly TypeModel[], at: TypeAt): TypeModel {
  lowering.requireUntypedCodec();
  const type = lowering.shapes.create(at, {
    expression: { parts: members, text: (parts) => parts.join(' | ') || 'never' },
    read: () => ({ kind: 'anyOf', members }),
    members: () => members,
  });
  type.shape.isMixed = true;
  return type;
}

function isMixed(type: TypeModel): boolean {
  const bare = unwrapAlias(type);
  return bare.kind === 'shape' && bare.shape.isMixed === true;
}

/**
 * Merges the literals of all members into one type. Leaves out those that another member includes,
 * such as `'a'` in `string | 'a'`.
 */
function mergeLiterals(members: readonly TypeModel[]): TypeModel | undefined {
  const types = members.map(unwrapAlias);
  const plain = new Set<string>(types.flatMap((type) => (type.kind === 'scalar' ? [type.scalar] : [])));
  const all = new Set(types.flatMap((type) => (type.kind === 'literals' ? type.values : [])));
  const values = [...all].filter((value) => !plain.has(typeof value));
  if (values.length === 0) return undefined;
  if (values.length === 2 && values.includes(true) && values.includes(false)) return scalar('boolean');
  const first = types.findIndex(({ kind }) => kind === 'literals');
  const own = types[first];
  // If one member already has all the literals, keep that member, because it may be a named alias.
  const isAll =
    own?.kind === 'literals' &&
    own.values.length === values.length &&
    own.values.every((value) => values.includes(value));
  return isAll ? members[first] : { kind: 'literals', values };
}

function mergeShapes(lowering: TypeLowering, members: readonly TypeModel[], at: TypeAt): TypeModel {
  if (members.some(isMixed)) return describedUnion(lowering, members, at);
  return lowering.shapes.create(at, {
    expression: { parts: members, text: (parts) => parts.join(' | ') },
    members: () => members,
    read: ({ name, at: range }) => {
      const objects = members.map((member) => lowering.shapes.objectsOf(member));
      if (objects.includes(undefined))
        lowering.diagnostics.report(range, `'${name}' circularly references itself`, 'write the properties out');
      const body = discriminated(objects.flatMap((some) => some ?? []));
      if (body === undefined) lowering.requireUntypedCodec();
      return body ?? { kind: 'anyOf', members };
    },
  });
}

/** Returns the body for a shape whose values have one of the given unnamed object types. */
export function bodyOfObjects(
  lowering: TypeLowering,
  objects: readonly ObjectType[],
  at: TypeAt & { readonly shape: Shape },
): ShapeBody {
  const body = objects.length === 1 ? objectBody(objects[0] as ObjectType) : discriminated(objects);
  if (body?.kind === 'struct' || body?.kind === 'union') return body;
  lowering.requireUntypedCodec();
  const member = (object: ObjectType, index: number): TypeModel => {
    const place = { ...at.place, inlineName: `${at.shape.name}${index + 1}`, naming: undefined };
    return lowering.shapes.create(
      { node: at.node, place },
      { expression: { parts: [] }, read: () => objectBody(object) },
    );
  };
  return body ?? { kind: 'anyOf', members: objects.map(member) };
}

/**
 * Returns the run-time categories of a type's values, such as `string` or `list`. Two members of a
 * union that share a category cannot be told apart by a simple type test.
 */
function describeValues(type: TypeModel): readonly string[] {
  const bare = withoutLimits(type);
  if (bare.kind === 'literals') return [...new Set(bare.values.map((value) => typeof value))];
  if (bare.kind === 'scalar') return [bare.scalar === 'json' ? 'json' : SCALAR_TEXTS[bare.scalar]];
  return [bare.kind === 'tuple' ? 'list' : bare.kind === 'record' ? 'shape' : bare.kind];
}

/** The maximum number of literals or variants in a union with a compact layout. */
export const MAX_MEMBERS = 256;

/**
 * Builds a discriminated union from object types: finds a required field whose literal values
 * differ between all of them, and creates a variant for each value. Returns `undefined` if the
 * objects cannot have that compact layout.
 */
function discriminated(objects: readonly ObjectType[]): ShapeBody | undefined {
  if (objects.some(({ rest }) => rest !== undefined)) return undefined;
  const discriminant = objects[0]?.fields.find(({ name }) => {
    const tags = objects.map(({ fields }) => literalsOf(fields, name));
    return tags.every(({ length }) => length > 0) && new Set(tags.flat()).size === tags.flat().length;
  })?.name;
  if (discriminant === undefined) return undefined;
  const variants = objects.flatMap(({ fields }) => {
    const others = fields.filter(({ name }) => name !== discriminant);
    return literalsOf(fields, discriminant).map((tag) => ({ tag, fields: others }));
  });
  return variants.length > MAX_MEMBERS ? undefined : { kind: 'union', discriminant, variants };
}

/**
 * Returns the literal values of a field, or none if it is missing, optional or not of a literal
 * type.
 */
function literalsOf(fields: readonly Field[], name: string): readonly LiteralValue[] {
  const field = fields.find((candidate) => candidate.name === name);
  const type = field === undefined || field.optional ? undefined : unwrapAlias(field.type);
  return type?.kind === 'literals' ? type.values : [];
}
