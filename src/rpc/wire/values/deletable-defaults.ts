import type { ByteReader } from '../../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../../base/util/byte-writer.ts';
import { hashText } from '../../../base/util/hash-text.ts';
import { isCollection } from './built-ins.ts';
import { isRecord } from './containers.ts';
import { type DeclaredDefaults, declaredDefaults, labelOf, SchemaPosition } from './declared-defaults.ts';

/**
 * Returns whether the client must leave a missing property absent instead of adding its default.
 * `parents` is the path to the object that lacks the property.
 */
export type StaysAbsent = (parents: ValuePath, name: string) => boolean;

/** The keys that lead to a part of a value, with `undefined` for an item of a list, Set or Map. */
export type ValuePath = readonly (string | undefined)[];

/**
 * Tracks the properties of a response that have a default but that a transformation can delete. A
 * response with such a property deleted looks like a response from a server with an older schema,
 * so the client would wrongly add the default again. To prevent that, the server sends a list of
 * these properties after the value, and the client does not add their defaults. The client also
 * never adds a property that its own schema declares without a default.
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

  /**
   * Writes the hashes of the deletable properties' labels after an encoded value. Nothing is
   * written for a value that cannot contain properties.
   */
  write(writer: ByteWriter, value: unknown): void {
    if (typeof value !== 'object' || !(isRecord(value) || isCollection(value))) return;
    writer.writeVarint(this.#hashes.length);
    for (const hash of this.#hashes) writer.writeUint32(hash);
  }

  /**
   * Reads the server's list of deletable properties. A server older than 0.4.0 sends no list, and
   * is assumed to have the same schema as the client.
   */
  read(reader: ByteReader): StaysAbsent {
    const hashes =
      this.#hashes.length === 0 || reader.remaining === 0
        ? this.#hashes
        : Array.from({ length: reader.readCount(4) }, () => reader.readUint32());
    let listed: ReadonlySet<number> | undefined;
    // Schema positions are cached for one response only, because a recursive schema has an
    // unlimited number of them.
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
      // If the property has no default, its value in the schema's output can only come from running
      // a transformation a second time, so it must not be added.
      return !hasDefault || labels.some(isListed);
    };
  }

  /**
   * Guesses a property's label when its path cannot be followed through the schema, as happens with
   * a recursive arktype schema.
   */
  #guessLabel(parents: ValuePath, name: string): string {
    return labelOf(
      parents.findLast((parent) => parent !== undefined && this.#declared.get(labelOf(parent, name))?.hasDefault) ?? '',
      name,
    );
  }
}
