import { type ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import { isTypedArrayName, type TypedArrayName } from '../layout/typed-array-names.ts';

/** An instance of the class with this name. */
export type TypedArrayOf<TName extends TypedArrayName = TypedArrayName> = InstanceType<(typeof globalThis)[TName]>;

/**
 * Returns the class name of a typed array other than `Uint8Array`, or undefined for any other
 * value. This also works for arrays from another realm.
 */
export function typedArrayNameOf(value: unknown): TypedArrayName | undefined {
  const name = ArrayBuffer.isView(value) ? (value as Float32Array)[Symbol.toStringTag] : undefined;
  return isTypedArrayName(name) ? name : undefined;
}

/** Whether a value is a typed array of this class. */
export function isTypedArray(value: unknown, name: TypedArrayName): boolean {
  return typedArrayNameOf(value) === name;
}

/**
 * Writes a byte length and the items, little-endian. Returns `false` when the value is of another
 * class.
 */
export function writeTypedArray(writer: ByteWriter, value: unknown, name: TypedArrayName): boolean {
  if (!isTypedArray(value, name)) return false;
  const { buffer, byteOffset, byteLength, BYTES_PER_ELEMENT } = value as Float32Array;
  const bytes = new Uint8Array(buffer, byteOffset, byteLength);
  writer.writeBytes(IS_LITTLE_ENDIAN ? bytes : swapByteOrder(bytes.slice(), BYTES_PER_ELEMENT));
  return true;
}

/**
 * Reads what {@link writeTypedArray} wrote. The bytes are always copied, because a typed array's
 * items must be aligned in memory, and the input may not be.
 */
export function readTypedArray<TName extends TypedArrayName>(reader: ByteReader, name: TName): TypedArrayOf<TName> {
  const ArrayClass = globalThis[name] as Float32ArrayConstructor;
  const byteLength = reader.readVarint();
  const start = reader.skip(byteLength);
  if (byteLength % ArrayClass.BYTES_PER_ELEMENT !== 0)
    throw new MalformedBytesError(`a ${name} cannot have ${byteLength} bytes`);
  reader.take(ARRAY_MEMORY_BYTES);
  const bytes = new Uint8Array(reader.bytes.subarray(start, start + byteLength));
  if (!IS_LITTLE_ENDIAN) swapByteOrder(bytes, ArrayClass.BYTES_PER_ELEMENT);
  return new ArrayClass(bytes.buffer) as TypedArrayOf<TName>;
}

function swapByteOrder(bytes: Uint8Array, itemBytes: number): Uint8Array {
  for (let start = 0; start < bytes.length; start += itemBytes) bytes.subarray(start, start + itemBytes).reverse();
  return bytes;
}

const IS_LITTLE_ENDIAN = new Uint8Array(Uint16Array.of(1).buffer)[0] === 1;

/** The bytes that a typed array is charged to the decode budget, in addition to its content. */
const ARRAY_MEMORY_BYTES = 200;
