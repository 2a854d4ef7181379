/**
 * The typed arrays besides `Uint8Array`: each is a scalar of this name. A self-describing value
 * names one by its index, so new ones come last.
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
