import type { TSIndexedAccessType, TSTypeOperator } from 'oxc-parser';
import { type LiteralValue, type Shape, scalar, shapesIn, type TypeModel, withoutLimits } from '../model/model.ts';
import { membersOf, unionOf } from './lower-union.ts';
import type { Lowering } from './lowering.ts';
import type { TypeRefusal } from './refusals.ts';
import type { TypeAt, TypePlace } from './type-place.ts';

/**
 * Lowers an indexed access type, such as `T['name']` or `T[number]`. Only the properties that are
 * named are lowered, so the other properties of `T` may have types that cannot be sent.
 */
export function lowerIndexedAccess(
  lowering: Lowering,
  node: TSIndexedAccessType,
  place: TypePlace,
): TypeModel | undefined {
  const objectType = lowering.lowerPart(node.objectType, place, '');
  const index = lowering.lowerPart(node.indexType, place, 'Key');
  if (objectType === undefined || index === undefined) return undefined;
  const indexKeys = membersOf(index).flatMap((member): readonly (IndexKey | undefined)[] => {
    const unwrappedType = withoutLimits(member);
    if (unwrappedType.kind === 'literals') return unwrappedType.values;
    return [unwrappedType.kind === 'scalar' ? WILDCARD_KEYS.get(unwrappedType.scalar) : undefined];
  });
  if (indexKeys.includes(undefined)) return lowering.refuse(node.indexType, place, BAD_KEY_REFUSAL);
  return typeAtKeys(lowering, objectType, { keys: indexKeys as readonly IndexKey[], node, place });
}

/** Returns the union of the types that `object` has at the given keys. */
export function typeAtKeys(
  lowering: Lowering,
  object: TypeModel,
  at: TypeAt & { readonly keys: readonly IndexKey[] },
): TypeModel | undefined {
  lowering.requireUntypedCodec();
  const types = at.keys.flatMap((key) => typesAtKey(lowering, object, { ...at, key }));
  if (types.includes(undefined)) return undefined;
  // An inline object type can refer to itself through an indexed access. Printing its fields would
  // then never end, so it is printed by name.
  for (const shape of (types as readonly TypeModel[]).flatMap(shapesIn)) shape.isKnownByName = true;
  return unionOf(lowering, types as readonly TypeModel[], at);
}

/** A property name, an array index, or a symbol that stands for any string or any number. */
type IndexKey = LiteralValue | typeof ANY_STRING_KEY | typeof ANY_NUMBER_KEY;

const ANY_STRING_KEY: unique symbol = Symbol('string');
const ANY_NUMBER_KEY: unique symbol = Symbol('number');
const WILDCARD_KEYS: ReadonlyMap<string, IndexKey> = new Map<string, IndexKey>([
  ['string', ANY_STRING_KEY],
  ['number', ANY_NUMBER_KEY],
]);

function typesAtKey(
  lowering: Lowering,
  type: TypeModel,
  at: TypeAt & { readonly key: IndexKey },
): readonly (TypeModel | undefined)[] {
  const { key, node, place } = at;
  const name = typeof key === 'symbol' ? undefined : String(key);
  const refuseMissingKey = (): readonly undefined[] => {
    const message = `${typeof key === 'symbol' ? `an index of type ${key.description}` : `property '${name}'`} does not exist on this type`;
    return [
      lowering.refuse(node, place, {
        message,
        hint: 'check the spelling; for a type that may be absent, use NonNullable<T>',
        checker: 'mayHelp',
      }),
    ];
  };
  const unwrappedType = withoutLimits(type);
  switch (unwrappedType.kind) {
    case 'list':
      return key === ANY_NUMBER_KEY || typeof key === 'number' ? [unwrappedType.item] : refuseMissingKey();
    case 'tuple': {
      if (key === ANY_NUMBER_KEY)
        return unwrappedType.rest === undefined ? unwrappedType.items : [...unwrappedType.items, unwrappedType.rest];
      const itemType = typeof key === 'number' ? (unwrappedType.items[key] ?? unwrappedType.rest) : undefined;
      return itemType === undefined
        ? refuseMissingKey()
        : [(key as number) < unwrappedType.required ? itemType : { kind: 'undefinable', inner: itemType }];
    }
    case 'record':
      return [unwrappedType.value];
    case 'choice':
      return unwrappedType.members.flatMap((member) => typesAtKey(lowering, member, at));
    case 'shape': {
      const members = lowering.shapes.membersOf(unwrappedType.shape);
      if (members !== undefined) return members.flatMap((member) => typesAtKey(lowering, member, at));
      const types = propertyTypes(lowering, unwrappedType.shape, name);
      if (types === undefined) return [lowering.refuse(node, place, CIRCULAR_REFUSAL)];
      // A property also seems to be missing if its type was refused, and that error has already
      // been reported. So report a missing property only if there are no errors yet.
      return types.includes(undefined) && lowering.diagnostics.isEmpty ? refuseMissingKey() : types;
    }
    default:
      return refuseMissingKey();
  }
}

/**
 * Returns the type of a property in each member of a shape, with `undefined` for a member that
 * lacks it. The whole result is `undefined` if the shape depends on itself and is still being
 * lowered.
 */
function propertyTypes(
  lowering: Lowering,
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
    // The result is only the field's type, which has no place for a loss.
    if (field.loss !== undefined) lowering.recordLoss(field.loss);
    return field.optional ? { kind: 'undefinable', inner: field.type } : field.type;
  });
}

/**
 * Lowers `keyof T`. Only the names of the properties are read, so their types need not be
 * supported.
 */
export function lowerKeyof(lowering: Lowering, node: TSTypeOperator, place: TypePlace): TypeModel | undefined {
  const type = lowering.lowerPart(node.typeAnnotation, place, '');
  if (type === undefined) return undefined;
  lowering.requireUntypedCodec();
  const keyNames = new Set<string | number>();
  const keepsKey = (name: string, isString = false): boolean => {
    keyNames.add(!isString && /^-?\d+(?:\.\d+)?$/u.test(name) ? Number(name) : name);
    return false;
  };
  const [objectType, secondObject] = lowering.shapes.objectsOf(type, { keeps: keepsKey, isLookup: true }) ?? [];
  if (objectType === undefined || secondObject !== undefined) return lowering.refuse(node, place, NO_KEYS_REFUSAL);
  if (objectType.rest !== undefined) return scalar('string');
  const members = [...keyNames].map((name): TypeModel => ({ kind: 'literals', values: [name] }));
  return members.length === 0
    ? lowering.refuse(node, place, NO_KEYS_REFUSAL)
    : unionOf(lowering, members, { node, place });
}

const BAD_KEY_REFUSAL: TypeRefusal = {
  message: 'this type cannot be an index',
  hint: "write T['name'] or T[number]",
  checker: 'mayHelp',
};
const NO_KEYS_REFUSAL: TypeRefusal = {
  message: "'keyof' requires one object type with properties",
  hint: "list the names: 'a' | 'b'",
  checker: 'mayHelp',
};
const CIRCULAR_REFUSAL: TypeRefusal = {
  message: 'this type circularly references itself',
  hint: 'declare the type of the property by name',
};
