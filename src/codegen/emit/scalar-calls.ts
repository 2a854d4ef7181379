import { TYPED_ARRAY_NAMES, type TypedArrayName } from '../../codecs/layout/typed-array-names.ts';
import type { Scalar } from '../model/model.ts';
import { quote } from '../model/type-text.ts';

/**
 * How generated code handles a scalar: the library functions that write and read it, its
 * description for error messages, and its minimum size on the wire.
 */
interface ScalarCalls {
  readonly write: string;
  readonly read: string;
  /**
   * An extra last argument for functions that serve several scalars: the maximum value of an
   * integer type, or the class name of a typed array.
   */
  readonly argument?: number | string;
  readonly expected: string;
  readonly minBytes: number;
}

function signedIntegerCalls(bits: number): ScalarCalls {
  const maxValue = 2 ** (bits - 1) - 1;
  return {
    write: 'writeSigned',
    read: 'readSigned',
    argument: maxValue,
    expected: `an integer from ${-maxValue - 1} to ${maxValue}`,
    minBytes: 1,
  };
}

function unsignedIntegerCalls(bits: number): ScalarCalls {
  const maxValue = 2 ** bits - 1;
  return {
    write: 'writeUnsigned',
    read: 'readUnsigned',
    argument: maxValue,
    expected: `an integer from 0 to ${maxValue}`,
    minBytes: 1,
  };
}

function typedArrayCalls(name: TypedArrayName): ScalarCalls {
  return {
    write: 'writeTypedArray',
    read: 'readTypedArray',
    argument: quote(name),
    expected: `an instance of ${name}`,
    minBytes: 1,
  };
}

/** The library functions for each scalar type. */
export const SCALAR_CALLS: Readonly<Record<Scalar, ScalarCalls>> = {
  string: { write: 'writeText', read: 'readText', expected: 'a string', minBytes: 1 },
  number: { write: 'writeNumber', read: 'readNumber', expected: 'a number', minBytes: 8 },
  boolean: { write: 'writeBoolean', read: 'readBoolean', expected: 'a boolean', minBytes: 1 },
  bytes: { write: 'writeBytes', read: 'readBytes', expected: 'a Uint8Array', minBytes: 1 },
  date: { write: 'writeDate', read: 'readDate', expected: 'a valid Date', minBytes: 8 },
  bigint: { write: 'writeBigint', read: 'readBigint', expected: 'a bigint', minBytes: 1 },
  null: { write: 'writeNull', read: 'readNull', expected: 'null', minBytes: 1 },
  int8: signedIntegerCalls(8),
  int16: signedIntegerCalls(16),
  int32: signedIntegerCalls(32),
  uint8: unsignedIntegerCalls(8),
  uint16: unsignedIntegerCalls(16),
  uint32: unsignedIntegerCalls(32),
  float32: { write: 'writeFloat32', read: 'readFloat32', expected: 'a number in the range of float32', minBytes: 4 },
  int64: { write: 'writeInt64', read: 'readInt64', expected: 'a bigint from -2^63 to 2^63 - 1', minBytes: 8 },
  uint64: { write: 'writeUint64', read: 'readUint64', expected: 'a bigint from 0 to 2^64 - 1', minBytes: 8 },
  ...(Object.fromEntries(TYPED_ARRAY_NAMES.map((name) => [name, typedArrayCalls(name)])) as Record<
    TypedArrayName,
    ScalarCalls
  >),
  json: { write: 'writeJson', read: 'readJson', expected: 'a JSON value', minBytes: 1 },
};
