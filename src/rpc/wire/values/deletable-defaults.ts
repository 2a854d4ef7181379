import type { ByteReader } from '../../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../../base/util/byte-writer.ts';
import { hashText } from '../../../base/util/hash-text.ts';
import { isCollection } from './built-ins.ts';
import { isRecord } from './containers.ts';
import { type DeclaredDefaults, declaredDefaults, labelOf, SchemaPosition } from './declared-defaults.ts';

/** Whether the caller must not add a missing property. `parents` lead to its object. */
export type StaysAbsent = (parents: ValuePath, name: string) => boolean;

/** The keys that lead to a part of a value, with `undefined` for an item of a list, Set or Map. */
export type ValuePath = readonly (string | undefined)[];

/**
 * The properties with a default that a transformation of a response can delete. Such a response
 * looks like one of an older schema, so the server lists these properties after the value, and the
 * caller does not add their defaults. Nor does the caller add a property that its own schema
 * declares without a default.
 */
export class DeletableDefaults {
  readonly #schema: object;
  readonly #declared: DeclaredDefaults;
  readonly #hashes: readonly number[];

  constructor(schema: object) {
    this.#schema = schema;
    this.#declared = declaredDefaults(schema);
    this.#hashes = [...this.#declared]
      .filter(([, one]) => one.hasDefault && one.isDeletable)
      .map(([label]) => hashText(label));
  }

  /** Appends the list to a value that can have properties. */
  write(writer: ByteWriter, value: unknown): void {
    if (typeof value !== 'object' || !(isRecord(value) || isCollection(value))) return;
    writer.writeVarint(this.#hashes.length);
    for (const hash of this.#hashes) writer.writeUint32(hash);
  }

  /**
   * Reads the server's list. A server before 0.4.0 sends none, and counts as having the caller's
   * schema.
   */
  read(reader: ByteReader): StaysAbsent {
    const hashes =
      this.#hashes.length === 0 || reader.remaining === 0
        ? this.#hashes
        : Array.from({ length: reader.readCount(4) }, () => reader.readUint32());
    let listed: ReadonlySet<number> | undefined;
    // Positions are kept for one response only, because a recursive schema has no end of them.
    let root: SchemaPosition | undefined;
    const isListed = (label: string): boolean => {
      const property = this.#declared.get(label);
      listed ??= new Set(hashes);
      return property?.hasDefault === true && property.isDeletable && listed.has(hashText(label));
    };
    return (parents, name) => {
      root ??= new SchemaPosition([{ node: this.#schema, name: '' }]);
      const { labels, hasDefault } = parents.reduce((position, key) => position.child(key), root).child(name);
      if (labels.length === 0) return isListed(this.#guessLabel(parents, name));
      // Without a default, the value can only come from running a transformation a second time.
      return !hasDefault || labels.some(isListed);
    };
  }

  /** For a path that cannot be followed through the schema, as with a recursive type of arktype. */
  #guessLabel(parents: ValuePath, name: string): string {
    return labelOf(
      parents.findLast((parent) => parent !== undefined && this.#declared.get(labelOf(parent, name))?.hasDefault) ?? '',
      name,
    );
  }
}
