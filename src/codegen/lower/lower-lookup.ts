import type { TSIndexedAccessType, TSTypeOperator } from 'oxc-parser';
import { type LiteralValue, type Shape, scalar, shapesIn, type TypeModel, withoutLimits } from '../model.ts';
import type { TypeAt, TypeLowering, TypePlace } from './lower-type.ts';
import { membersOf, unionOf } from './lower-union.ts';
import type { TypeRefusal } from './refusals.ts';

/**
 * Lowers an indexed access type, such as `T['name']` or `T[number]`. Only the properties that are
 * named are lowered, so the other properties of `T` may have types that cannot be sent.
 */
export function lowerIndexedAccess(
  lowering: TypeLowering,
  node: TSIndexedAccessType,
  place: TypePlace,
): TypeModel | undefined {
  const object = lowering.lowerPart(node.objectType, place, '');
  const index = lowering.lowerPart(node.indexType, place, 'Key');
  if (object === undefined || index === undefined) return undefined;
  const keys = membersOf(index).flatMap((member): readonly (Key | undefined)[] => {
    const bare = withoutLimits(member);
    if (bare.kind === 'literals') return bare.values;
    return [bare.kind === 'scalar' ? ANY_KEYS.get(bare.scalar) : undefined];
  });
  if (keys.includes(undefined)) return lowering.refuse(node.indexType, place, BAD_KEY);
  return typeAtKeys(lowering, object, { keys: keys as readonly Key[], node, place });
}

/** Returns the union of the types that `object` has at the given keys. */
export function typeAtKeys(
  lowering: TypeLowering,
  object: TypeModel,
  at: TypeAt & { readonly keys: readonly Key[] },
): TypeModel | undefined {
  lowering.requireUntypedCodec();
  const types = at.keys.flatMap((key) => typesAt(lowering, object, { ...at, key }));
  if (types.includes(undefined)) return undefined;
  // An inline object type can refer to itself through an indexed access. Printing its fields would
  // then never end, so it is printed by name.
  for (const shape of (types as readonly TypeModel[]).flatMap(shapesIn)) shape.isKnownByName = true;
  return unionOf(lowering, types as readonly TypeModel[], at);
}

/** A property name, an array index, or a symbol that stands for any string or any number. */
type Key = LiteralValue | typeof ANY_STRING | typeof ANY_NUMBER;

const ANY_STRING: unique symbol = Symbol('string');
const ANY_NUMBER: unique symbol = Symbol('number');
const ANY_KEYS: ReadonlyMap<string, Key> = new Map<string, Key>([
  ['string', ANY_STRING],
  ['number', ANY_NUMBER],
]);

function typesAt(
  lowering: TypeLowering,
  type: TypeModel,
  at: TypeAt & { readonly key: Key },
): readonly (TypeModel | undefined)[] {
  const { key, node, place } = at;
  const name = typeof key === 'symbol' ? undefined : String(key);
  const missing = (): readonly undefined[] => {
    const message = `${typeof key === 'symbol' ? `an index of type ${key.description}` : `property '${name}'`} does not exist on this type`;
    return [
      lowering.refuse(node, place, {
        message,
        hint: 'check the spelling; for a type that may be absent, use NonNullable<T>',
        checker: 'mayHelp',
      }),
    ];
  };
  const bare = withoutLimits(type);
  switch (bare.kind) {
    case 'list':
      return key === ANY_NUMBER || typeof key === 'number' ? [bare.item] : missing();
    case 'tuple': {
      if (key === ANY_NUMBER) return bare.rest === undefined ? bare.items : [...bare.items, bare.rest];
      const item = typeof key === 'number' ? (bare.items[key] ?? bare.rest) : undefined;
      return item === undefined
        ? missing()
        : [(key as number) < bare.required ? item : { kind: 'undefinable', inner: item }];
    }
    case 'record':
      return [bare.value];
    case 'choice':
      return bare.members.flatMap((member) => typesAt(lowering, member, at));
    case 'shape': {
      const members = lowering.shapes.membersOf(bare.shape);
      if (members !== undefined) return members.flatMap((member) => typesAt(lowering, member, at));
      const types = propertyTypes(lowering, bare.shape, name);
      if (types === undefined) return [lowering.refuse(node, place, CIRCULAR)];
      // The property may be absent because its type was refused. That has already been reported, so
      // it is reported as missing only if there are no other errors.
      return types.includes(undefined) && lowering.diagnostics.isEmpty ? missing() : types;
    }
    default:
      return missing();
  }
}

/**
 * Returns the type of a property in each member of a shape, with `undefined` for a member that
 * lacks it. The whole result is `undefined` if the shape depends on itself and is still being
 * lowered.
 */
function propertyTypes(
  lowering: TypeLowering,
  shape: Shape,
  name: string | undefined,
): readonly (TypeModel | undefined)[] | undefined {
  const objects = lowering.shapes.objectsOf(
    { kind: 'shape', shape },
    { keeps: (other) => other === name, isLookup: true },
  );
  return objects?.map(({ fields, rest }) => {
    const field = fields.find((other) => other.name === name);
    if (field === undefined) return rest;
    return field.optional ? { kind: 'undefinable', inner: field.type } : field.type;
  });
}

/**
 * Lowers `keyof T`. Only the names of the properties are read, so their types need not be
 * supported.
 */
export function lowerKeyof(lowering: TypeLowering, node: TSTypeOperator, place: TypePlace): TypeModel | undefined {
  const type = lowering.lowerPart(node.typeAnnotation, place, '');
  if (type === undefined) return undefined;
  lowering.requireUntypedCodec();
  const names = new Set<string | number>();
  const keeps = (name: string, isString = false): boolean => {
    names.add(!isString && /^-?\d+(?:\.\d+)?$/u.test(name) ? Number(name) : name);
    return false;
  };
  const [object, other] = lowering.shapes.objectsOf(type, { keeps, isLookup: true }) ?? [];
  if (object === undefined || other !== undefined) return lowering.refuse(node, place, NO_KEYS);
  if (object.rest !== undefined) return scalar('string');
  const members = [...names].map((name): TypeModel => ({ kind: 'literals', values: [name] }));
  return members.length === 0 ? lowering.refuse(node, place, NO_KEYS) : unionOf(lowering, members, { node, place });
}

const BAD_KEY: TypeRefusal = {
  message: 'this type cannot be an index',
  hint: "write T['name'] or T[number]",
  checker: 'mayHelp',
};
const NO_KEYS: TypeRefusal = {
  message: "'keyof' requires one object type with properties",
  hint: "list the names: 'a' | 'b'",
  checker: 'mayHelp',
};
const CIRCULAR: TypeRefusal = {
  message: 'this type circularly references itself',
  hint: 'declare the type of the property by name',
};
