import type { TSIntersectionType, TSType } from 'oxc-parser';
import { type Field, type LiteralValue, type ShapeBody, type TypeModel, unwrapAlias, withoutLimits } from '../model.ts';
import { SCALAR_TEXTS, toPascalCase } from '../type-text.ts';
import type { TypeAt, TypeLowering, TypePlace } from './lower-type.ts';
import { bodyOfObjects, MAX_MEMBERS, membersOf, UNDEFINED, unionOf } from './lower-union.ts';
import { isObjectType, type ObjectType, type ShapeOptions } from './shapes.ts';

/**
 * Lowers `A & B`. An intersection of object types is an object with the properties of all of them.
 * An object type that is intersected with any other type, as in `string & { brand: 'id' }`, is a
 * brand: it does not exist at run time, and is dropped.
 */
export function lowerIntersection(
  lowering: TypeLowering,
  node: TSIntersectionType,
  place: TypePlace,
): TypeModel | undefined {
  const models = flattenIntersection(node.types).map((member, index) => lowering.lowerPart(member, place, index + 1));
  if (models.includes(undefined)) return undefined;
  const members = models as readonly TypeModel[];
  if (members.every(isObjectType)) return intersectObjects(lowering, members, { node, place });
  const at = { node, place: { ...place, naming: undefined } };
  const type = (members as readonly (TypeModel | undefined)[]).reduce(
    (left, right) => left && right && intersect(lowering, [left, right], at),
  );
  return (
    type ?? lowering.refuse(node, place, { message: 'no value has all of these types', hint: 'remove one of them' })
  );
}

function flattenIntersection(types: readonly TSType[]): TSType[] {
  return types.flatMap((type) => {
    const bare = type.type === 'TSParenthesizedType' ? type.typeAnnotation : type;
    return bare.type === 'TSIntersectionType' ? flattenIntersection(bare.types) : [bare];
  });
}

type Pair<T> = readonly [T, T];

/** Returns the intersection of two types, or `undefined` if no value has both types. */
function intersect(lowering: TypeLowering, [left, right]: Pair<TypeModel>, at: TypeAt): TypeModel | undefined {
  if (lowering.keys.keyOf(left) === lowering.keys.keyOf(right)) return left;
  lowering.requireUntypedCodec();
  const expand = (type: TypeModel): readonly TypeModel[] =>
    membersOf(type).flatMap((member) => {
      const bare = unwrapAlias(member);
      const body =
        bare.kind === 'shape' && bare.shape.isMixed === true ? lowering.shapes.bodyOf(bare.shape) : undefined;
      return body?.kind === 'anyOf' ? body.members.flatMap(expand) : [member];
    });
  const members = expand(left).flatMap((one) =>
    expand(right).flatMap((other) => intersectMembers(lowering, [one, other], at) ?? []),
  );
  return members.length === 0 ? undefined : unionOf(lowering, members, at);
}

/** Intersects two types, neither of which is a union. */
function intersectMembers(lowering: TypeLowering, pair: Pair<TypeModel>, at: TypeAt): TypeModel | undefined {
  if (pair.includes(UNDEFINED)) return pair.every((type) => type === UNDEFINED || isJson(type)) ? UNDEFINED : undefined;
  if (lowering.keys.keyOf(pair[0]) === lowering.keys.keyOf(pair[1])) return pair[0];
  // A recursive type leads to the same pair again. The key then finds the existing shape, which
  // ends the recursion.
  const key = `& ${pair.map((type) => lowering.keys.keyOf(type)).join(' ')}`;
  if (pair.every(isObjectType)) return intersectObjects(lowering, pair, { ...at, key });
  // Put the wider type second, so that each combination below has to be handled only once.
  const [narrow, wide] = generalityOf(pair[0]) <= generalityOf(pair[1]) ? pair : [pair[1], pair[0]];
  const [one, other] = [unwrapAlias(narrow), unwrapAlias(wide)];
  if (isJson(other)) return narrow;
  if (isObjectType(other)) return one.kind === 'scalar' && one.scalar === 'null' ? undefined : narrow;
  if (one.kind === 'literals') {
    const values = one.values.filter((value) => holdsLiteral(other, value));
    return values.length === 0 ? undefined : { kind: 'literals', values };
  }
  if (one.kind === 'limited') {
    const inner = intersect(lowering, [one.inner, wide], at);
    return inner && { ...one, inner };
  }
  if (one.kind === 'list' && other.kind === 'list') {
    const item = intersect(lowering, [one.item, other.item], at);
    return item && { ...one, item };
  }
  const isSized =
    one.kind === 'scalar' &&
    other.kind === 'scalar' &&
    one.scalar !== 'json' &&
    SCALAR_TEXTS[one.scalar] === other.scalar;
  return isSized ? narrow : undefined;
}

function generalityOf(type: TypeModel): number {
  const bare = unwrapAlias(type);
  if (isJson(bare)) return 5;
  if (isObjectType(bare)) return 4;
  if (bare.kind === 'scalar' && (bare.scalar === 'number' || bare.scalar === 'bigint')) return 3;
  return bare.kind === 'literals' ? 0 : bare.kind === 'limited' ? 1 : 2;
}

function isJson(type: TypeModel): boolean {
  const bare = unwrapAlias(type);
  return bare.kind === 'scalar' && bare.scalar === 'json';
}

function holdsLiteral(type: TypeModel, value: LiteralValue): boolean {
  const bare = withoutLimits(type);
  if (bare.kind === 'literals') return bare.values.includes(value);
  return bare.kind === 'scalar' && bare.scalar !== 'json' && SCALAR_TEXTS[bare.scalar] === typeof value;
}

/**
 * Intersects object types. If one of them is a union, the intersection distributes over its
 * members.
 */
function intersectObjects(
  lowering: TypeLowering,
  members: readonly TypeModel[],
  at: TypeAt & Pick<ShapeOptions, 'key'>,
): TypeModel {
  const refuse = (message: string, hint: string): ShapeBody => {
    lowering.refuse(at.node, at.place, { message, hint });
    return { kind: 'struct', fields: [] };
  };
  return lowering.shapes.create(at, {
    key: at.key,
    expression: {
      parts: members,
      text: (parts) => parts.map((part) => (part.includes(' | ') ? `(${part})` : part)).join(' & '),
    },
    read: (shape) => {
      let combined: readonly ObjectType[] = [{ fields: [] }];
      for (const member of members) {
        const objects = lowering.shapes.objectsOf(member);
        if (objects === undefined)
          return refuse(`'${shape.name}' circularly references itself`, 'refer to it in a property instead');
        if (combined.length * objects.length > MAX_MEMBERS)
          return refuse(`this intersection has more than ${MAX_MEMBERS} members`, 'combine fewer unions');
        const merged = combined.flatMap((object) => objects.map((more) => mergeObjects(lowering, [object, more], at)));
        combined = merged.filter((object) => typeof object !== 'string');
        if (combined.length > 0) continue;
        const hint = 'use the same type in both, or remove it from one with Omit';
        return refuse(`property '${merged[0]}' has conflicting types in this intersection`, hint);
      }
      return bodyOfObjects(lowering, combined, { ...at, shape });
    },
  });
}

/**
 * Merges the properties of two object types. If a required property has conflicting types, the
 * result is that property's name.
 */
function mergeObjects(
  lowering: TypeLowering,
  [left, right]: Pair<ObjectType>,
  { node, place }: TypeAt,
): ObjectType | string {
  const within = (name: string): TypeAt => ({
    node,
    place: { ...place, inlineName: `${place.inlineName}${name}`, naming: undefined },
  });
  const fields = new Map<string, Field>(left.fields.map((field) => [field.name, field]));
  for (const field of right.fields) {
    const other = fields.get(field.name) ?? field;
    const type = intersect(lowering, [other.type, field.type], within(toPascalCase(field.name)));
    const optional = field.optional && other.optional;
    if (type !== undefined)
      fields.set(field.name, { ...other, type, optional, allowsUndefined: optional && field.allowsUndefined });
    else if (optional) fields.delete(field.name);
    else return field.name;
  }
  const rest =
    left.rest && right.rest ? intersect(lowering, [left.rest, right.rest], within('Value')) : (left.rest ?? right.rest);
  return { fields: [...fields.values()], rest };
}
