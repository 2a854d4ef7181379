import { isCollection } from '../../base/util/built-ins.ts';
import type { ByteReader } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import { hashText } from '../../base/util/hash-text.ts';
import { isRecord } from '../binary/containers.ts';
import { type DeclaredDefaults, declaredDefaults, labelOf, SchemaPosition } from './declared-defaults.ts';

/**
 * Returns whether the client must leave a missing property absent instead of adding its default.
 * `parents` is the path to the object that lacks the property.
 */
export type StaysAbsent = (parents: ValuePath, name: string) => boolean;

/** The keys that lead to a part of a value, with `undefined` for an item of a list, Set or Map. */
export type ValuePath = readonly (string | undefined)[];

/**
 * Keeps the client from adding a default for a property that the server removed on purpose.
 *
 * The client adds missing defaults to a response, because the server may have an older schema. But
 * a property can also be missing because a transformation on the server deleted it, and the two
 * cases look alike. After the value, the server therefore lists the properties that have a default
 * and that a transformation could delete. The client leaves those absent.
 *
 * The client also never adds a property that its own schema declares without a default.
 */
export class DeletableDefaults {
  readonly #schema: object;
  readonly #declaredDefaults: DeclaredDefaults;
  readonly #labelHashes: readonly number[];

  constructor(schema: object) {
    this.#schema = schema;
    this.#declaredDefaults = declaredDefaults(schema);
    this.#labelHashes = [...this.#declaredDefaults]
      .filter(([, one]) => one.hasDefault && one.isDeletable)
      .map(([label]) => hashText(label));
  }

  /**
   * Writes the hashes of the deletable properties' labels after an encoded value. Nothing is
   * written for a value that cannot contain properties.
   */
  write(writer: ByteWriter, value: unknown): void {
    if (typeof value !== 'object' || !(isRecord(value) || isCollection(value))) return;
    writer.writeVarint(this.#labelHashes.length);
    for (const hash of this.#labelHashes) writer.writeUint32(hash);
  }

  /** Reads the server's list of deletable properties. A value without properties has no list. */
  read(reader: ByteReader): StaysAbsent {
    const hashes =
      this.#labelHashes.length === 0 || reader.remaining === 0
        ? []
        : Array.from({ length: reader.readCount(4) }, () => reader.readUint32());
    let listedHashes: ReadonlySet<number> | undefined;
    // Schema positions are cached for one response only, because a recursive schema has an
    // unlimited number of them.
    let rootPosition: SchemaPosition | undefined;
    const isListed = (label: string): boolean => {
      const property = this.#declaredDefaults.get(label);
      listedHashes ??= new Set(hashes);
      return property?.hasDefault === true && property.isDeletable && listedHashes.has(hashText(label));
    };
    return (parents, name) => {
      rootPosition ??= new SchemaPosition([{ node: this.#schema, name: '' }]);
      const { labels, hasDefault } = parents.reduce((position, key) => position.child(key), rootPosition).child(name);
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
      parents.findLast(
        (parent) => parent !== undefined && this.#declaredDefaults.get(labelOf(parent, name))?.hasDefault,
      ) ?? '',
      name,
    );
  }
}
