import type { ByteReader } from '../../util/byte-reader.ts';
import type { ByteWriter } from '../../util/byte-writer.ts';
import { hashText } from '../../util/hash-text.ts';
import { isCollection } from './built-ins.ts';
import { isRecord } from './containers.ts';
import { type DeclaredDefaults, declaredDefaults, labelOf } from './declared-defaults.ts';

/** Whether the caller must not add a missing property. `parents` are the keys that lead to its object. */
export type StaysAbsent = (parents: readonly string[], name: string) => boolean;

/**
 * The properties with a default that a transformation of a response can delete. Such a response looks like one of an older schema, so the
 * server lists these properties after the value, and the caller does not add their defaults.
 * Nor does the caller add a property that its own schema declares without a default.
 */
export class DeletableDefaults {
  readonly #declared: DeclaredDefaults;
  readonly #hashes: readonly number[];

  constructor(schema: object) {
    this.#declared = declaredDefaults(schema);
    this.#hashes = [...this.#declared].filter(([, one]) => one.hasDefault && one.isDeletable).map(([label]) => hashText(label));
  }

  /** Appends the list to a value that can have properties. */
  write(writer: ByteWriter, value: unknown): void {
    if (typeof value !== 'object' || !(isRecord(value) || isCollection(value))) return;
    writer.writeVarint(this.#hashes.length);
    for (const hash of this.#hashes) writer.writeUint32(hash);
  }

  /** Reads the server's list. A server before 0.4.0 sends none, and counts as having the caller's schema. */
  read(reader: ByteReader): StaysAbsent {
    const hashes =
      this.#hashes.length === 0 || reader.remaining === 0
        ? this.#hashes
        : Array.from({ length: reader.readCount(4) }, () => reader.readUint32());
    let listed: ReadonlySet<number> | undefined;
    return (parents, name) => {
      if (this.#hasNoDefault(parents, name)) return true;
      // The keys of a record are parents too, but have no labels.
      const label = labelOf(parents.findLast((parent) => this.#declared.get(labelOf(parent, name))?.hasDefault) ?? '', name);
      const property = this.#declared.get(label);
      listed ??= new Set(hashes);
      return property?.hasDefault === true && property.isDeletable && listed.has(hashText(label));
    };
  }

  /**
   * Whether the schema declares a property without a default. If the schema's result has a value for
   * it nevertheless, that value comes from running a transformation a second time.
   */
  #hasNoDefault(parents: readonly string[], name: string): boolean {
    // A key that its parent does not declare is the key of a record, and is skipped.
    const parent = parents.reduce((outer, key) => (this.#declared.has(labelOf(outer, key)) ? key : outer), '');
    return this.#declared.get(labelOf(parent, name))?.hasDefault === false;
  }
}
