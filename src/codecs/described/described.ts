import { type ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import { readAny, writeAny } from '../binary/any.ts';
import { formatPath, ValueMismatch } from '../binary/mismatch.ts';
import { readLayoutType } from '../layout/layout.ts';
import { conform, type TypeTable } from './conform.ts';
import { type PreparedType, prepareType } from './prepared-type.ts';

/**
 * Encodes and decodes the types of a generated service that have no compact encoding. Their values
 * are sent in the self-describing format (`any.ts`), and both sides validate them against their
 * type (`conform.ts`).
 */
export class DescribedTypes {
  readonly #shapeTexts: readonly string[];
  readonly #parsedTypes: PreparedType[] = [];

  /**
   * @param texts the layout text of each type, including its limits. The types refer to each other
   * by their index in this list.
   */
  constructor(texts: readonly string[]) {
    this.#shapeTexts = texts;
  }

  /** Validates a value against the type with this index, and encodes it. @throws ValueMismatch */
  write(writer: ByteWriter, index: number, value: unknown): void {
    writeAny(writer, conform(value, this.#typeAt(index), this.#outgoingTable));
  }

  /**
   * Decodes a value, and validates it against the type with this index. @throws MalformedBytesError
   */
  read(reader: ByteReader, index: number): Untyped {
    const value = readAny(reader);
    try {
      return conform(value, this.#typeAt(index), this.#typeTable);
    } catch (error) {
      if (!(error instanceof ValueMismatch)) throw error;
      throw new MalformedBytesError(
        error.path.length === 0 ? error.message : `${formatPath('', error.path)}: ${error.message}`,
      );
    }
  }

  #typeAt(index: number): PreparedType {
    this.#parsedTypes[index] ??= prepareType(readLayoutType(this.#shapeTexts[index] as string));
    return this.#parsedTypes[index];
  }

  readonly #typeTable: TypeTable = { resolve: ({ index }) => this.#typeAt(index) };
  readonly #outgoingTable: TypeTable = { ...this.#typeTable, isOutgoing: true };
}

/**
 * The type that a generated codec uses internally for its values if the service definition has
 * types that the generated code cannot reproduce, such as enums and branded types. The codec
 * validates these values at run time.
 */
// biome-ignore lint/suspicious/noExplicitAny: generated code reads and builds values of every type through it
export type Untyped = any;
