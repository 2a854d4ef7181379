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
import { REFUSED_SYNTAX, type Refusal } from './refusals.ts';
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
 * The union of types. All literals become one member, and all object types another. If the members
 * then differ by `typeof`, `Array.isArray` or their class, and the objects by a discriminant, the
 * union has a compact layout. Otherwise its values describe themselves. `null` and `undefined` are
 * not members: they are wrapped around the result.
 */
export function unionOf(
  lowering: TypeLowering,
  types: readonly TypeModel[],
  { node, place }: TypeAt,
): TypeModel | undefined {
  const all = types.flatMap(membersOf);
  const [hasNull, hasUndefined] = [all.includes(NULL), all.includes(UNDEFINED)];
  /** By their keys: equal types count once. */
  const members = new Map<string, TypeModel>();
  for (const member of all.filter((type) => type !== NULL && type !== UNDEFINED)) {
    const key = lowering.keys.keyOf(member);
    if (!members.has(key)) members.set(key, member);
  }
  if (members.size === 0 && !hasNull)
    return lowering.refuse(
      node,
      place,
      REFUSED_SYNTAX[hasUndefined ? 'TSUndefinedKeyword' : 'TSNeverKeyword'] as Refusal,
    );
  const inner = hasNull || hasUndefined ? { ...place, naming: undefined } : place;
  const merged = members.size === 0 ? NULL : mergeMembers(lowering, [...members.values()], { node, place: inner });
  const bare = unwrapAlias(merged);
  // JSON includes null.
  const holdsNull = bare.kind === 'scalar' && (bare.scalar === 'json' || bare.scalar === 'null');
  const nullable: TypeModel = hasNull && !holdsNull ? { kind: 'nullable', inner: merged } : merged;
  return hasUndefined ? { kind: 'undefinable', inner: nullable } : nullable;
}

/**
 * The members of a union, {@link NULL} and {@link UNDEFINED} among them; any other type is its only
 * member. Shapes stay whole.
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

/** Stands for `undefined` among the members of a union. It is no type of its own. */
export const UNDEFINED: TypeModel = { kind: 'choice', members: [] };

/**
 * One type for all members. The literals among them become one member, and the object types
 * another.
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
  const isToldApart =
    distinct.length === 1 || (!descriptions.includes('json') && new Set(descriptions).size === descriptions.length);
  const hasTooMany = literals?.kind === 'literals' && literals.values.length > MAX_MEMBERS;
  if (!isToldApart || hasTooMany || shapes.some(isMixed)) return describedUnion(lowering, merged, at);
  if (distinct.length === 1) return distinct[0] as TypeModel;
  const place = { ...at.place, inlineName: `${at.place.inlineName}Object`, naming: undefined };
  const objects = shapes.length > 1 ? mergeShapes(lowering, shapes, { node: at.node, place }) : shapes[0];
  return {
    kind: 'choice',
    members: distinct.map((member) => (member === shapes[0] ? (objects as TypeModel) : member)),
  };
}

/** A union whose values describe themselves. Without members, it is `never`. */
export function describedUnion(lowering: TypeLowering, members: readonly TypeModel[], at: TypeAt): TypeModel {
  lowering.needsCompiler();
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
  // If one member has all of them, it is kept, because it may be an alias with a name.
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
      if (body === undefined) lowering.needsCompiler();
      return body ?? { kind: 'anyOf', members };
    },
  });
}

/**
 * The body of a shape whose values have one of several object types that have no names of their
 * own.
 */
export function bodyOfObjects(
  lowering: TypeLowering,
  objects: readonly ObjectType[],
  at: TypeAt & { readonly shape: Shape },
): ShapeBody {
  const body = objects.length === 1 ? objectBody(objects[0] as ObjectType) : discriminated(objects);
  if (body?.kind === 'struct' || body?.kind === 'union') return body;
  lowering.needsCompiler();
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
 * What the values of a type are at run time. Two members of a union with the same description
 * cannot be told apart by it.
 */
function describeValues(type: TypeModel): readonly string[] {
  const bare = withoutLimits(type);
  if (bare.kind === 'literals') return [...new Set(bare.values.map((value) => typeof value))];
  if (bare.kind === 'scalar') return [bare.scalar === 'json' ? 'json' : SCALAR_TEXTS[bare.scalar]];
  return [bare.kind === 'tuple' ? 'list' : bare.kind === 'record' ? 'shape' : bare.kind];
}

/** How many literals or variants a compact layout has. */
export const MAX_MEMBERS = 256;

/**
 * The compact body of a union of objects: the field whose literals tell them apart, and a variant
 * for each of its values.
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

/** The literals that a field may have; none if it is optional or no literal field. */
function literalsOf(fields: readonly Field[], name: string): readonly LiteralValue[] {
  const field = fields.find((candidate) => candidate.name === name);
  const type = field === undefined || field.optional ? undefined : unwrapAlias(field.type);
  return type?.kind === 'literals' ? type.values : [];
}
