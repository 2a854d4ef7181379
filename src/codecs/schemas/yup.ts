// yup keeps the properties that a schema does not name, and accepts any value that it can cast.
// Its own `stripUnknown` is not used, because that also empties an `object()` without fields.
import { MalformedBytesError } from '../../base/util/byte-reader.ts';
import { isRecord } from '../binary/containers.ts';
import { mapItems, mapProperties, type OnRemoved, REMOVED } from './map-parts.ts';

/** The parts of a yup schema that are used. A `ref()` has only `resolve`. */
export interface YupSchema {
  readonly '~standard': object;
  resolve(options: { value: unknown; parent: unknown }): YupSchema;
  isType?(value: unknown): boolean;
  cast(value: unknown, options: { assert: false }): unknown;
  readonly fields?: Readonly<Record<string, YupSchema>>;
  readonly innerType?: YupSchema;
  readonly spec?: { readonly noUnknown?: boolean; readonly types?: readonly YupSchema[] };
}

/**
 * Casts the parts of a value that are not of their schema's type. The other parts are not cast,
 * so that no transformation runs twice. With `onRemoved`, also leaves out unnamed properties.
 * @throws MalformedBytesError if a part cannot be cast
 */
export function fitToYup(value: unknown, at: YupSchema | undefined, parent: unknown, onRemoved?: OnRemoved): unknown {
  if (at === undefined || value === undefined || (onRemoved && typeof value !== 'object')) return value;
  const schema = at.resolve({ value, parent });
  const { fields = {}, innerType, spec } = schema;
  if (!onRemoved && schema.isType?.(value) === false) {
    const castValue = schema.cast(value, { assert: false });
    if (castValue === undefined || schema.isType(castValue)) return castValue;
    throw new MalformedBytesError(`a value of type ${typeof value} does not match the caller's schema`);
  }
  if (Array.isArray(value))
    return mapItems(value, (item, index) => fitToYup(item, innerType ?? spec?.types?.[index], value, onRemoved));
  if (!isRecord(value)) return value;
  const isOpen = !onRemoved || spec?.noUnknown === false || Object.keys(fields).length === 0;
  const fitProperty = (item: unknown, key: string): unknown =>
    Object.hasOwn(fields, key) ? fitToYup(item, fields[key], value, onRemoved) : isOpen ? item : REMOVED;
  return mapProperties(value as Record<string, unknown>, fitProperty, onRemoved);
}
