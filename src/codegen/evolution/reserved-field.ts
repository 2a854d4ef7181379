import { ANY_OBJECT, type LayoutField, type LayoutType } from '../../codecs/layout/layout.ts';
import type { Field, Scalar, TypeModel } from '../model/model.ts';
import type { SourceRange } from '../sources/diagnostic.ts';

/**
 * Creates the placeholder that reserves the position of a removed optional field. It keeps the
 * field's type, because old programs still send the field and a reader must be able to skip it.
 */
export function reservedField(locked: LayoutField, at: SourceRange): Field {
  const reservedType = withoutReferences(locked.type);
  return {
    name: locked.name,
    type: skippedType(reservedType),
    optional: true,
    allowsUndefined: true,
    at,
    reserved: reservedType,
  };
}

/**
 * Replaces the object types in a layout with a generic object. An object is skipped by its length
 * prefix, so its exact type need not be kept.
 */
export function withoutReferences(type: LayoutType): LayoutType {
  if (type.kind === 'reference' || type.kind === 'struct' || type.kind === 'union')
    return { kind: 'scalar', name: ANY_OBJECT };
  return type.kind === 'composite' ? { ...type, parts: type.parts.map(withoutReferences) } : type;
}

/**
 * Returns a type whose reader consumes the same bytes as the given layout. An object is read as
 * bytes, because both begin with their length.
 */
function skippedType(type: LayoutType): TypeModel {
  switch (type.kind) {
    case 'scalar':
      return { kind: 'scalar', scalar: type.name === ANY_OBJECT ? 'bytes' : (type.name as Scalar) };
    case 'literals':
      return { kind: 'literals', values: type.values };
    case 'composite':
      return skippedComposite(type.name, type.parts);
    default:
      return { kind: 'scalar', scalar: 'bytes' };
  }
}

function skippedComposite(name: string, parts: readonly LayoutType[]): TypeModel {
  const partModels = parts.map(skippedType);
  const [first = NULL_TYPE, second = NULL_TYPE] = partModels;
  switch (name) {
    case 'list':
    case 'set':
      return { kind: 'list', item: first, readonly: false };
    case 'map':
      return { kind: 'map', key: first, value: second };
    case 'record':
      return { kind: 'record', value: first };
    case 'tuple':
      return skippedTuple(parts);
    case 'choice':
      return { kind: 'choice', members: partModels };
    case 'undefinable':
      return { kind: 'undefinable', inner: first };
    default:
      return { kind: 'nullable', inner: first };
  }
}

function skippedTuple(parts: readonly LayoutType[]): TypeModel {
  const unmarkedType = (part: LayoutType): TypeModel =>
    skippedType(
      part.kind === 'composite' && (part.name === 'optional' || part.name === 'rest') ? (part.parts[0] ?? part) : part,
    );
  const isMarked = (part: LayoutType, mark: string): boolean => part.kind === 'composite' && part.name === mark;
  const itemParts = parts.filter((part) => !isMarked(part, 'rest'));
  const restPart = parts.find((part) => isMarked(part, 'rest'));
  return {
    kind: 'tuple',
    items: itemParts.map(unmarkedType),
    rest: restPart === undefined ? undefined : unmarkedType(restPart),
    required: itemParts.filter((part) => !isMarked(part, 'optional')).length,
  };
}

const NULL_TYPE: TypeModel = { kind: 'scalar', scalar: 'null' };
