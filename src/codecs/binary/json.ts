import { describe } from '../../base/errors/expect.ts';
import { isError } from '../../base/errors/rpc-error.ts';
import { type ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import { measureJson } from '../../base/util/json-size.ts';
import type { Codec } from '../layout/method.ts';
import { readAny, writeAny } from './any.ts';
import { keyTooLong, MAX_KEY_LENGTH } from './collisions.ts';

/**
 * Any JSON value. A service definition uses this type for `Json` and `unknown`. The value is sent
 * in a binary format, so unlike in JSON text, numbers can be NaN, infinite or -0.
 */
export type Json = null | boolean | number | string | readonly Json[] | { readonly [key: string]: Json };

/**
 * Writes a JSON value. Omits properties that are `undefined`.
 *
 * @throws ValueMismatch for functions, class instances, dates, bytes, bigints, and values that are
 * nested too deep or contain themselves
 */
export function writeJson(writer: ByteWriter, value: unknown): void {
  writeAny(writer, value, 'json');
}

/** Reads what {@link writeJson} wrote. */
export function readJson(reader: ByteReader): Json {
  return readAny(reader, 'json') as Json;
}

/**
 * Creates a codec that encodes values as JSON text, for the few methods that tools without
 * generated code also call. An empty message is decoded as an empty object.
 *
 * `write` converts a value to the data that is serialized. `read` validates the parsed JSON, and
 * throws if it is invalid. Parsing JSON text takes a lot of memory and time, and the decode budget
 * does not cover it. `limits.maxBytes` therefore defaults to 4,096, and should be raised only for
 * responses.
 */
export function jsonCodec<T>(
  write: (value: T) => unknown,
  read: (json: unknown) => T,
  limits: JsonLimits = {},
): Codec<T> {
  const { maxBytes = 4_096 } = limits;
  return {
    encode(value: T, writer: ByteWriter): void {
      writer.writeRaw(Buffer.from(JSON.stringify(write(value))));
    },
    decode(reader: ByteReader): T {
      if (reader.remaining > maxBytes)
        throw new MalformedBytesError(`${reader.remaining} bytes of JSON, the limit is ${maxBytes}`);
      const bytes = reader.readRawView(reader.remaining);
      expectWithinLimits(bytes, limits);
      const jsonText = bytes.toString();
      try {
        return read(jsonText === '' ? {} : JSON.parse(jsonText));
      } catch (error) {
        throw new MalformedBytesError(isError(error) ? error.message : String(error));
      }
    },
  };
}

/**
 * Limits on the size of received JSON text. The number of keys matters too: V8 needs seconds to
 * parse a few thousand objects that each have a hundred new keys.
 */
export interface JsonLimits {
  readonly maxBytes?: number;
  /** The most properties in all objects together. */
  readonly maxKeys?: number;
  /** The most properties in one object. */
  readonly maxWidth?: number;
}

/**
 * Rejects JSON that would take seconds to parse, or that would overflow the stack when it is
 * serialized again.
 * @throws MalformedBytesError
 */
function expectWithinLimits(bytes: Buffer, { maxKeys = bytes.length, maxWidth = maxKeys }: JsonLimits): void {
  const { depth, containers, keys, width, keyBytes } = measureJson(bytes);
  if (keys > maxKeys) throw new MalformedBytesError(`the JSON has more than ${maxKeys} keys`);
  if (width > maxWidth) throw new MalformedBytesError(`the JSON has an object with more than ${maxWidth} keys`);
  if (keyBytes > MAX_KEY_LENGTH) throw keyTooLong(keyBytes);
  if (depth > MAX_JSON_DEPTH)
    throw new MalformedBytesError(`the JSON is nested more than ${MAX_JSON_DEPTH} levels deep`);
  if (containers > MAX_CONTAINERS)
    throw new MalformedBytesError(`the JSON has more than ${MAX_CONTAINERS} objects and lists`);
}

const MAX_JSON_DEPTH = 16;
/**
 * The most objects and arrays in one JSON message. A cluster's member list has two per node, and a
 * statistics report has a few dozen per method.
 */
const MAX_CONTAINERS = 100_000;

/**
 * Returns a property of a JSON object; undefined when it is missing. @throws TypeError when the
 * value is not an object.
 */
export function jsonProperty(json: unknown, name: string): unknown {
  if (typeof json !== 'object' || json === null || Array.isArray(json))
    throw new TypeError(`expected an object, got ${describe(json)}`);
  return Object.hasOwn(json, name) ? (json as Record<string, unknown>)[name] : undefined;
}

/**
 * Returns a string property. @throws TypeError when it is another type, or missing without a
 * `fallback`.
 */
export function jsonText(json: unknown, name: string, fallback?: string): string {
  const value = jsonProperty(json, name) ?? fallback;
  if (typeof value === 'string') return value;
  throw new TypeError(`expected ${name} to be a string, got ${describe(value)}`);
}

/** Returns a list property after reading each of its items. @throws TypeError */
export function jsonList<T>(json: unknown, name: string, read: (item: unknown) => T): T[] {
  const value = jsonProperty(json, name);
  if (!Array.isArray(value)) throw new TypeError(`expected ${name} to be an array, got ${describe(value)}`);
  return value.map((item) => read(item));
}
