import type { TSIntersectionType, TSType, TSUnionType } from 'oxc-parser';
import { findOrAdd } from '../../base/util/lists.ts';
import {
  type Field,
  isScalar,
  type LiteralValue,
  MAX_UNION_MEMBERS,
  type Shape,
  type ShapeBody,
  scalar,
  type TypeModel,
  unwrapAlias,
  withoutLimits,
} from '../model/model.ts';
import { SCALAR_TEXTS } from '../model/type-text.ts';
import type { Lowering } from './lowering.ts';
import { REFUSED_SYNTAX, type TypeRefusal } from './refusals.ts';
import { type ObjectType, objectBody } from './shapes.ts';
import type { TypeAt, TypePlace } from './type-place.ts';

/** Lowers `A | B`. */
export function lowerUnion(lowering: Lowering, node: TSUnionType, place: TypePlace): TypeModel | undefined {
  const memberNodes = flattenMembers(node).filter(({ type }) => type !== 'TSNeverKeyword');
  const nonNullishNodes = memberNodes.filter(({ type }) => type !== 'TSNullKeyword' && type !== 'TSUndefinedKeyword');
  const memberModels = nonNullishNodes.map((member, index) =>
    lowering.lowerPart(member, place, nonNullishNodes.length === 1 ? '' : index + 1),
  );
  if (memberModels.includes(undefined)) return undefined;
  const hasKeyword = (keyword: string): boolean => memberNodes.some(({ type }) => type === keyword);
  const nullishTypes = [
    ...(hasKeyword('TSNullKeyword') ? [NULL_TYPE] : []),
    ...(hasKeyword('TSUndefinedKeyword') ? [UNDEFINED_TYPE] : []),
  ];
  return unionOf(lowering, [...(memberModels as TypeModel[]), ...nullishTypes], { node, place });
}

/** Returns the members of a union or an intersection, without parentheses and nesting. */
export function flattenMembers(node: TSUnionType | TSIntersectionType): TSType[] {
  return node.types.flatMap((type) => {
    const unwrappedType = type.type === 'TSParenthesizedType' ? type.typeAnnotation : type;
    return unwrappedType.type === node.type ? flattenMembers(unwrappedType) : [unwrappedType];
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
  lowering: Lowering,
  types: readonly TypeModel[],
  { node, place }: TypeAt,
): TypeModel | undefined {
  const allMembers = types.flatMap(membersOf);
  const [hasNull, hasUndefined] = [allMembers.includes(NULL_TYPE), allMembers.includes(UNDEFINED_TYPE)];
  /** The members, indexed by type key so that equal types appear only once. */
  const members = new Map<string, TypeModel>();
  for (const member of allMembers.filter((type) => type !== NULL_TYPE && type !== UNDEFINED_TYPE))
    findOrAdd(members, lowering.keys.keyOf(member), () => member);
  if (members.size === 0 && !hasNull)
    return lowering.refuse(
      node,
      place,
      REFUSED_SYNTAX[hasUndefined ? 'TSUndefinedKeyword' : 'TSNeverKeyword'] as TypeRefusal,
    );
  const innerPlace = hasNull || hasUndefined ? { ...place, naming: undefined } : place;
  const mergedType =
    members.size === 0 ? NULL_TYPE : mergeMembers(lowering, [...members.values()], { node, place: innerPlace });
  // A JSON value can already be null, so it needs no `nullableType` wrapper.
  const holdsNull = isScalar(mergedType, 'json') || isScalar(mergedType, 'null');
  const nullableType: TypeModel = hasNull && !holdsNull ? { kind: 'nullable', inner: mergedType } : mergedType;
  return hasUndefined ? { kind: 'undefinable', inner: nullableType } : nullableType;
}

/**
 * Returns the members of a union, including {@link NULL_TYPE} and {@link UNDEFINED_TYPE}. Any other
 * type is its own only member. A shape is not split, even if it is a union of objects.
 */
export function membersOf(type: TypeModel): readonly TypeModel[] {
  const unwrappedType = unwrapAlias(type);
  if (unwrappedType === UNDEFINED_TYPE) return [UNDEFINED_TYPE];
  if (unwrappedType.kind === 'nullable') return [...membersOf(unwrappedType.inner), NULL_TYPE];
  if (unwrappedType.kind === 'undefinable') return [...membersOf(unwrappedType.inner), UNDEFINED_TYPE];
  if (unwrappedType.kind === 'choice') return unwrappedType.members.flatMap(membersOf);
  return [unwrappedType.kind === 'scalar' && unwrappedType.scalar === 'null' ? NULL_TYPE : type];
}

const NULL_TYPE: TypeModel = scalar('null');

/** A placeholder for `undefined` in a list of union members. It is not a valid type by itself. */
export const UNDEFINED_TYPE: TypeModel = { kind: 'choice', members: [] };

/**
 * Combines the distinct members of a union into one type. The literals among them are merged into
 * one member, and the object types into another.
 */
function mergeMembers(lowering: Lowering, members: readonly TypeModel[], at: TypeAt): TypeModel {
  if (members.length === 1) return members[0] as TypeModel;
  const memberKinds: readonly string[] = members.map((member) => unwrapAlias(member).kind);
  const shapes = members.filter((_, index) => memberKinds[index] === 'shape');
  if (shapes.length === members.length) return mergeShapes(lowering, shapes, at);
  const mergedLiterals = mergeLiterals(members);
  const isFirstOfKind = (index: number): boolean => memberKinds.indexOf(memberKinds[index] as string) === index;
  const mergedMembers = members.flatMap((member, index) =>
    memberKinds[index] !== 'literals' ? [member] : isFirstOfKind(index) && mergedLiterals ? [mergedLiterals] : [],
  );
  const distinctMembers = mergedMembers.filter((member) => !shapes.includes(member) || member === shapes[0]);
  const descriptions = distinctMembers.flatMap(describeValues);
  const areDistinguishable =
    distinctMembers.length === 1 ||
    (!descriptions.includes('json') && new Set(descriptions).size === descriptions.length);
  const hasTooMany = mergedLiterals?.kind === 'literals' && mergedLiterals.values.length > MAX_UNION_MEMBERS;
  if (!areDistinguishable || hasTooMany || shapes.some(isMixed)) return describedUnion(lowering, mergedMembers, at);
  if (distinctMembers.length === 1) return distinctMembers[0] as TypeModel;
  const place = { ...at.place, inlineName: `${at.place.inlineName}Object`, naming: undefined };
  const mergedObjects = shapes.length > 1 ? mergeShapes(lowering, shapes, { node: at.node, place }) : shapes[0];
  return {
    kind: 'choice',
    members: distinctMembers.map((member) => (member === shapes[0] ? (mergedObjects as TypeModel) : member)),
  };
}

/**
 * Creates a union whose values are sent in the self-describing format. With no members, it is
 * `never`.
 */
export function describedUnion(lowering: Lowering, members: readonly TypeModel[], at: TypeAt): TypeModel {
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
  const unwrappedType = unwrapAlias(type);
  return unwrappedType.kind === 'shape' && unwrappedType.shape.isMixed === true;
}

/**
 * Merges the literals of all members into one type. Leaves out those that another member includes,
 * such as `'a'` in `string | 'a'`.
 */
function mergeLiterals(members: readonly TypeModel[]): TypeModel | undefined {
  const types = members.map(unwrapAlias);
  const scalarNames = new Set<string>(types.flatMap((type) => (type.kind === 'scalar' ? [type.scalar] : [])));
  const allLiterals = new Set(types.flatMap((type) => (type.kind === 'literals' ? type.values : [])));
  const uncoveredLiterals = [...allLiterals].filter((value) => !scalarNames.has(typeof value));
  if (uncoveredLiterals.length === 0) return undefined;
  if (uncoveredLiterals.length === 2 && uncoveredLiterals.includes(true) && uncoveredLiterals.includes(false))
    return scalar('boolean');
  const firstLiteralsIndex = types.findIndex(({ kind }) => kind === 'literals');
  const firstLiteralsType = types[firstLiteralsIndex];
  // If one member already has all the literals, keep that member, because it may be a named alias.
  const hasAllLiterals =
    firstLiteralsType?.kind === 'literals' &&
    firstLiteralsType.values.length === uncoveredLiterals.length &&
    firstLiteralsType.values.every((value) => uncoveredLiterals.includes(value));
  return hasAllLiterals ? members[firstLiteralsIndex] : { kind: 'literals', values: uncoveredLiterals };
}

function mergeShapes(lowering: Lowering, members: readonly TypeModel[], at: TypeAt): TypeModel {
  if (members.some(isMixed)) return describedUnion(lowering, members, at);
  return lowering.shapes.create(at, {
    expression: { parts: members, text: (parts) => parts.join(' | ') },
    members: () => members,
    read: ({ name, at: range }) => {
      const objects = members.map((member) => lowering.shapes.objectsOf(member));
      if (objects.includes(undefined))
        lowering.diagnostics.report(range, `'${name}' circularly references itself`, 'write the properties out');
      const body = discriminatedBody(objects.flatMap((some) => some ?? []));
      if (body === undefined) lowering.requireUntypedCodec();
      return body ?? { kind: 'anyOf', members };
    },
  });
}

/** Returns the body for a shape whose values have one of the given unnamed object types. */
export function bodyOfObjects(
  lowering: Lowering,
  objects: readonly ObjectType[],
  at: TypeAt & { readonly shape: Shape },
): ShapeBody {
  const body = objects.length === 1 ? objectBody(objects[0] as ObjectType) : discriminatedBody(objects);
  if (body?.kind === 'struct' || body?.kind === 'union') return body;
  lowering.requireUntypedCodec();
  const toMemberType = (object: ObjectType, index: number): TypeModel => {
    const place = { ...at.place, inlineName: `${at.shape.name}${index + 1}`, naming: undefined };
    return lowering.shapes.create(
      { node: at.node, place },
      { expression: { parts: [] }, read: () => objectBody(object) },
    );
  };
  return body ?? { kind: 'anyOf', members: objects.map(toMemberType) };
}

/**
 * Returns the run-time categories of a type's values, such as `string` or `list`. Two members of a
 * union that share a category cannot be told apart by a simple type test.
 */
function describeValues(type: TypeModel): readonly string[] {
  const unwrappedType = withoutLimits(type);
  if (unwrappedType.kind === 'literals') return [...new Set(unwrappedType.values.map((value) => typeof value))];
  if (unwrappedType.kind === 'scalar')
    return [unwrappedType.scalar === 'json' ? 'json' : SCALAR_TEXTS[unwrappedType.scalar]];
  return [unwrappedType.kind === 'tuple' ? 'list' : unwrappedType.kind === 'record' ? 'shape' : unwrappedType.kind];
}

/**
 * Builds a discriminated union from object types: finds a required field whose literal values
 * differ between all of them, and creates a variant for each value. Returns `undefined` if the
 * objects cannot have that compact layout.
 */
function discriminatedBody(objects: readonly ObjectType[]): ShapeBody | undefined {
  if (objects.some(({ rest }) => rest !== undefined)) return undefined;
  const discriminant = objects[0]?.fields.find(({ name }) => {
    const tagValues = objects.map(({ fields }) => literalsOf(fields, name));
    return tagValues.every(({ length }) => length > 0) && new Set(tagValues.flat()).size === tagValues.flat().length;
  })?.name;
  if (discriminant === undefined) return undefined;
  const variants = objects.flatMap(({ fields }) => {
    const otherFields = fields.filter(({ name }) => name !== discriminant);
    return literalsOf(fields, discriminant).map((tag) => ({ tag, fields: otherFields }));
  });
  return variants.length > MAX_UNION_MEMBERS ? undefined : { kind: 'union', discriminant, variants };
}

function literalsOf(fields: readonly Field[], name: string): readonly LiteralValue[] {
  const field = fields.find((candidate) => candidate.name === name);
  const type = field === undefined || field.optional ? undefined : unwrapAlias(field.type);
  return type?.kind === 'literals' ? type.values : [];
}
