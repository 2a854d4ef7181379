import { type ByteReader, MalformedBytesError } from '../../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../../base/util/byte-writer.ts';
import { type LayoutType, readLayoutType } from '../type-layout/layout.ts';
import { readAny, writeAny } from './any.ts';
import { conform, type TypeTable } from './conform.ts';
import { formatPath, ValueMismatch } from './mismatch.ts';

/**
 * Writes and reads the types of a service that have no compact layout. Their values describe
 * themselves (`any.ts`), and both sides check them against their type (`conform.ts`).
 */
export class DescribedTypes {
  readonly #texts: readonly string[];
  readonly #types: LayoutType[] = [];

  /**
   * @param texts the layout of each type, with its limits; they refer to each other by their index
   */
  constructor(texts: readonly string[]) {
    this.#texts = texts;
  }

  /** @throws ValueMismatch */
  write(writer: ByteWriter, index: number, value: unknown): void {
    writeAny(writer, conform(value, this.#type(index), this.#outgoing));
  }

  /** @throws MalformedBytesError */
  read(reader: ByteReader, index: number): Untyped {
    const value = readAny(reader);
    try {
      return conform(value, this.#type(index), this.#table);
    } catch (error) {
      if (!(error instanceof ValueMismatch)) throw error;
      throw new MalformedBytesError(
        error.path.length === 0 ? error.message : `${formatPath('', error.path)}: ${error.message}`,
      );
    }
  }

  #type(index: number): LayoutType {
    this.#types[index] ??= readLayoutType(this.#texts[index] as string);
    return this.#types[index];
  }

  readonly #table: TypeTable = {
    resolve: (type) => (type.kind === 'reference' ? this.#type(Number(type.name)) : type),
  };
  readonly #outgoing: TypeTable = { ...this.#table, isOutgoing: true };
}

/**
 * The type of values inside a generated codec whose definition has types that only the compiler can
 * relate, such as enums and brands. The codec checks them at run time.
 */
// biome-ignore lint/suspicious/noExplicitAny: generated code reads and builds values of every type through it
export type Untyped = any;
