import type { TSIntersectionType } from 'oxc-parser';
import { toPascalCase } from '../model/identifiers.ts';
import {
  type Field,
  isScalar,
  type LiteralValue,
  MAX_UNION_MEMBERS,
  type ShapeBody,
  type TypeModel,
  unwrapAlias,
  withoutLimits,
} from '../model/model.ts';
import { SCALAR_TEXTS } from '../model/type-text.ts';
import { isPlaceholder, setField } from './losses.ts';
import { bodyOfObjects, flattenMembers, membersOf, UNDEFINED_TYPE, unionOf } from './lower-union.ts';
import type { Lowering } from './lowering.ts';
import { isObjectType, type ObjectType, type ShapeOptions } from './shapes.ts';
import type { TypeAt, TypePlace } from './type-place.ts';

/**
 * Lowers `A & B`. An intersection of object types is an object with the properties of all of them.
 * An object type that is intersected with any other type, as in `string & { brand: 'id' }`, is a
 * brand: it does not exist at run time, and is dropped.
 */
export function lowerIntersection(
  lowering: Lowering,
  node: TSIntersectionType,
  place: TypePlace,
): TypeModel | undefined {
  const memberModels = flattenMembers(node).map((member, index) => lowering.lowerPart(member, place, index + 1));
  if (memberModels.includes(undefined)) return undefined;
  const members = memberModels as readonly TypeModel[];
  if (members.every(isObjectType)) return intersectObjects(lowering, members, { node, place });
  const typeLocation = { node, place: { ...place, naming: undefined } };
  const type = (members as readonly (TypeModel | undefined)[]).reduce(
    (left, right) => left && right && intersect(lowering, [left, right], typeLocation),
  );
  return (
    type ?? lowering.refuse(node, place, { message: 'no value has all of these types', hint: 'remove one of them' })
  );
}

type Pair<T> = readonly [T, T];

/** Returns the intersection of two types, or `undefined` if no value has both types. */
function intersect(lowering: Lowering, [left, right]: Pair<TypeModel>, at: TypeAt): TypeModel | undefined {
  if (lowering.keys.keyOf(left) === lowering.keys.keyOf(right)) return left;
  lowering.requireUntypedCodec();
  const expandMembers = (type: TypeModel): readonly TypeModel[] =>
    membersOf(type).flatMap((member) => {
      const unwrappedType = unwrapAlias(member);
      const body =
        unwrappedType.kind === 'shape' && unwrappedType.shape.isMixed === true
          ? lowering.shapes.bodyOf(unwrappedType.shape)
          : undefined;
      return body?.kind === 'anyOf' ? body.members.flatMap(expandMembers) : [member];
    });
  const members = expandMembers(left).flatMap((one) =>
    expandMembers(right).flatMap((other) => intersectMembers(lowering, [one, other], at) ?? []),
  );
  return members.length === 0 ? undefined : unionOf(lowering, members, at);
}

function intersectMembers(lowering: Lowering, pair: Pair<TypeModel>, at: TypeAt): TypeModel | undefined {
  if (pair.includes(UNDEFINED_TYPE))
    return pair.every((type) => type === UNDEFINED_TYPE || isScalar(type, 'json')) ? UNDEFINED_TYPE : undefined;
  if (lowering.keys.keyOf(pair[0]) === lowering.keys.keyOf(pair[1])) return pair[0];
  // A recursive type leads to the same pair again. The key then finds the existing shape, which
  // ends the recursion.
  const key = `& ${pair.map((type) => lowering.keys.keyOf(type)).join(' ')}`;
  if (pair.every(isObjectType)) return intersectObjects(lowering, pair, { ...at, key });
  // Put the wider type second, so that each combination below has to be handled only once.
  const [narrowType, wideType] = generalityOf(pair[0]) <= generalityOf(pair[1]) ? pair : [pair[1], pair[0]];
  const [narrowUnwrapped, wideUnwrapped] = [unwrapAlias(narrowType), unwrapAlias(wideType)];
  if (isScalar(wideUnwrapped, 'json')) return narrowType;
  if (isObjectType(wideUnwrapped)) return isScalar(narrowType, 'null') ? undefined : narrowType;
  if (narrowUnwrapped.kind === 'literals') {
    const commonLiterals = narrowUnwrapped.values.filter((value) => holdsLiteral(wideUnwrapped, value));
    return commonLiterals.length === 0 ? undefined : { kind: 'literals', values: commonLiterals };
  }
  if (narrowUnwrapped.kind === 'limited') {
    const innerType = intersect(lowering, [narrowUnwrapped.inner, wideType], at);
    return innerType && { ...narrowUnwrapped, inner: innerType };
  }
  if (narrowUnwrapped.kind === 'list' && wideUnwrapped.kind === 'list') {
    const itemType = intersect(lowering, [narrowUnwrapped.item, wideUnwrapped.item], at);
    return itemType && { ...narrowUnwrapped, item: itemType };
  }
  const isSized =
    narrowUnwrapped.kind === 'scalar' &&
    wideUnwrapped.kind === 'scalar' &&
    narrowUnwrapped.scalar !== 'json' &&
    SCALAR_TEXTS[narrowUnwrapped.scalar] === wideUnwrapped.scalar;
  return isSized ? narrowType : undefined;
}

function generalityOf(type: TypeModel): number {
  const unwrappedType = unwrapAlias(type);
  if (isScalar(unwrappedType, 'json')) return 5;
  if (isObjectType(unwrappedType)) return 4;
  if (unwrappedType.kind === 'scalar' && (unwrappedType.scalar === 'number' || unwrappedType.scalar === 'bigint'))
    return 3;
  return unwrappedType.kind === 'literals' ? 0 : unwrappedType.kind === 'limited' ? 1 : 2;
}

function holdsLiteral(type: TypeModel, value: LiteralValue): boolean {
  const unwrappedType = withoutLimits(type);
  if (unwrappedType.kind === 'literals') return unwrappedType.values.includes(value);
  return (
    unwrappedType.kind === 'scalar' &&
    unwrappedType.scalar !== 'json' &&
    SCALAR_TEXTS[unwrappedType.scalar] === typeof value
  );
}

/**
 * Intersects object types. If one of them is a union, the intersection distributes over its
 * members.
 */
function intersectObjects(
  lowering: Lowering,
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
      let combinedObjects: readonly ObjectType[] = [{ fields: [] }];
      for (const member of members) {
        const objects = lowering.shapes.objectsOf(member);
        if (objects === undefined)
          return refuse(`'${shape.name}' circularly references itself`, 'refer to it in a property instead');
        if (combinedObjects.length * objects.length > MAX_UNION_MEMBERS)
          return refuse(`this intersection has more than ${MAX_UNION_MEMBERS} members`, 'combine fewer unions');
        const mergedObjects = combinedObjects.flatMap((object) =>
          objects.map((more) => mergeObjects(lowering, [object, more], at)),
        );
        combinedObjects = mergedObjects.filter((object) => typeof object !== 'string');
        if (combinedObjects.length > 0) continue;
        const hint = 'use the same type in both, or remove it from one with Omit';
        return refuse(`property '${mergedObjects[0]}' has conflicting types in this intersection`, hint);
      }
      return bodyOfObjects(lowering, combinedObjects, { ...at, shape });
    },
  });
}

/**
 * Merges the properties of two object types. If a required property has conflicting types, merging
 * is impossible, and the name of that property is returned instead of an object type.
 */
function mergeObjects(
  lowering: Lowering,
  [left, right]: Pair<ObjectType>,
  { node, place }: TypeAt,
): ObjectType | string {
  const locationWithin = (name: string): TypeAt => ({
    node,
    place: { ...place, inlineName: `${place.inlineName}${name}`, naming: undefined },
  });
  const fields = new Map<string, Field>(left.fields.map((field) => [field.name, field]));
  for (const field of right.fields) {
    if (isPlaceholder(field) || isPlaceholder(fields.get(field.name))) {
      setField(fields, field);
      continue;
    }
    const existingField = fields.get(field.name) ?? field;
    const type = intersect(lowering, [existingField.type, field.type], locationWithin(toPascalCase(field.name)));
    const isOptional = field.optional && existingField.optional;
    if (type !== undefined)
      fields.set(field.name, {
        ...existingField,
        type,
        optional: isOptional,
        allowsUndefined: isOptional && field.allowsUndefined,
        loss: existingField.loss ?? field.loss,
      });
    else if (isOptional) fields.delete(field.name);
    else return field.name;
  }
  const restType =
    left.rest && right.rest
      ? intersect(lowering, [left.rest, right.rest], locationWithin('Value'))
      : (left.rest ?? right.rest);
  return { fields: [...fields.values()], rest: restType };
}
