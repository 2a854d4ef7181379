import type { ByteReader } from '../../util/byte-reader.ts';
import type { ByteWriter } from '../../util/byte-writer.ts';
import { hashText } from '../../util/hash-text.ts';
import { isCollection } from './built-ins.ts';
import { isRecord } from './containers.ts';
import { type DeclaredDefaults, declaredDefaults, labelOf } from './declared-defaults.ts';

/** Whether the server may have left out a property on purpose. `parents` are the keys that lead to its object. */
export type IsDeleted = (parents: readonly string[], name: string) => boolean;

/**
 * The properties with a default that a transformation of a response can delete. Such a response looks like one of an older schema, so the
 * server lists these properties after the value, and the caller does not add their defaults.
 */
export class DeletableDefaults {
  readonly #declared: DeclaredDefaults;
  readonly #hashes: readonly number[];

  constructor(schema: object) {
    this.#declared = declaredDefaults(schema);
    this.#hashes = [...this.#declared].filter(([, isDeletable]) => isDeletable).map(([label]) => hashText(label));
  }

  /** Appends the list to a value that can have properties. */
  write(writer: ByteWriter, value: unknown): void {
    if (typeof value !== 'object' || !(isRecord(value) || isCollection(value))) return;
    writer.writeVarint(this.#hashes.length);
    for (const hash of this.#hashes) writer.writeUint32(hash);
  }

  /** Reads the server's list. A server before 0.4.0 sends none, and counts as having the caller's schema. */
  read(reader: ByteReader): IsDeleted | undefined {
    if (this.#hashes.length === 0) return undefined;
    const listed = new Set(reader.remaining === 0 ? this.#hashes : Array.from({ length: reader.readCount(4) }, () => reader.readUint32()));
    return (parents, name) => {
      // The keys of a record are parents too, but have no labels.
      const label = labelOf(parents.findLast((parent) => this.#declared.has(labelOf(parent, name))) ?? '', name);
      return this.#declared.get(label) === true && listed.has(hashText(label));
    };
  }
}
