import { type ByteReader, MalformedBytesError } from '../../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../../base/util/byte-writer.ts';
import { bytesCodec, type Codec, type MethodDescriptor, type MethodLayout } from '../method.ts';
import type { ServedLayout } from '../method-layout.ts';
import {
  type LayoutType,
  type LayoutTypes,
  layoutText,
  readLayoutType,
  resolveReference,
} from '../type-layout/layout.ts';
import { toDecodeError, toEncodeError } from '../values/mismatch.ts';
import { emptyCodec } from '../values/scalars.ts';
import { ValueReader } from './value-reader.ts';
import { ValueWriter } from './value-writer.ts';

/**
 * Makes a method's descriptor from the layout that its server tells, so that programs without
 * generated code can call it.
 *
 * This folder translates between JSON and the bytes of generated code. Bytes are base64 text in
 * JSON, dates ISO 8601 text, bigints text, NaN and the infinities text, a Set or typed array a
 * list, a Map an object (with text keys) or a list of pairs, `undefined` null or nothing. Members
 * of a union that look alike in JSON are not told apart: the first that fits is written. A method
 * without a layout takes and returns bytes.
 */
export function toDynamicMethod({ method, layout }: ServedLayout): MethodDescriptor<unknown, unknown> {
  if (layout === undefined) return { ...method, request: bytesCodec as Codec<unknown>, response: bytesCodec };
  const types = layoutTypes(layout);
  const codec = (text: string | undefined, root: string): Codec<unknown> =>
    text === undefined
      ? (emptyCodec as Codec<unknown>)
      : new DynamicCodec(readLayoutType(text), types, [method.name, root]);
  return {
    ...method,
    request: codec(layout.request, 'request'),
    response: codec(layout.response, 'response'),
    ...(layout.error === undefined ? {} : { error: codec(layout.error, 'error') }),
    schema: layout,
  };
}

/** The shapes of a layout by their numbers. */
export function layoutTypes({ shapes }: Pick<MethodLayout, 'shapes'>): LayoutTypes {
  return new Map(Object.entries(shapes).map(([index, text]) => [index, readLayoutType(text)]));
}

class DynamicCodec implements Codec<unknown> {
  readonly #type: LayoutType;
  readonly #resolve: (type: LayoutType) => ResolvedType;
  /** The method, and which part of it this is: for errors. */
  readonly #place: readonly [method: string, root: string];

  constructor(type: LayoutType, types: LayoutTypes, place: readonly [string, string]) {
    this.#type = type;
    this.#resolve = resolveIn(types);
    this.#place = place;
  }

  encode(value: unknown, writer: ByteWriter): void {
    try {
      new ValueWriter(writer, this.#resolve).writeMessage(this.#type, value);
    } catch (error) {
      throw toEncodeError(...this.#place, error);
    }
  }

  decode(reader: ByteReader): unknown {
    try {
      return new ValueReader(reader, this.#resolve).readMessage(this.#type);
    } catch (error) {
      throw toDecodeError(...this.#place, error);
    }
  }
}

/** Returns a function that follows references to these shapes. */
export function resolveIn(types: LayoutTypes): (type: LayoutType) => ResolvedType {
  return (type) => {
    const found = resolveReference(type, types);
    if (found === undefined) throw new MalformedBytesError(`the layout has no ${layoutText(type)}`);
    return found;
  };
}

/** A type that is no reference. */
export type ResolvedType = Exclude<LayoutType, { readonly kind: 'reference' }>;
