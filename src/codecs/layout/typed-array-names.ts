/**
 * The typed array classes other than `Uint8Array`. Each class name is also the name of a scalar
 * type in layouts. The self-describing format encodes a class as its index in this list, so new
 * names must be appended at the end.
 */
export const TYPED_ARRAY_NAMES: readonly TypedArrayName[] = [
  'Int8Array',
  'Uint8ClampedArray',
  'Int16Array',
  'Uint16Array',
  'Int32Array',
  'Uint32Array',
  'Float32Array',
  'Float64Array',
  'BigInt64Array',
  'BigUint64Array',
];

/** The name of a class of typed arrays other than `Uint8Array`. */
export type TypedArrayName =
  | 'Int8Array'
  | 'Uint8ClampedArray'
  | 'Int16Array'
  | 'Uint16Array'
  | 'Int32Array'
  | 'Uint32Array'
  | 'Float32Array'
  | 'Float64Array'
  | 'BigInt64Array'
  | 'BigUint64Array';

export function isTypedArrayName(name: unknown): name is TypedArrayName {
  return TYPED_ARRAY_NAMES.includes(name as TypedArrayName);
}
