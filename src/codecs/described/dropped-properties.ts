import { isCollection } from '../../base/util/built-ins.ts';
import { isRecord } from '../binary/containers.ts';

/**
 * Records, for each object in a value, which of its properties are missing from a copy of the
 * value.
 */
export class DroppedProperties {
  readonly #copiesByValue = new Map<unknown, unknown>();
  readonly #droppedNames = new Map<unknown, ReadonlySet<string>>();

  /** The names of the dropped properties of all objects. */
  get names(): readonly string[] {
    return [...this.#droppedNames.values()].flatMap((names) => [...names]);
  }

  of(object: unknown): ReadonlySet<string> | undefined {
    return this.#droppedNames.get(object);
  }

  /**
   * Compares a value with its copy and records the dropped properties. Parts that were compared
   * before are skipped.
   */
  add(value: unknown, copy: unknown): this {
    if (value === copy || typeof value !== 'object' || this.#copiesByValue.get(value) === copy) return this;
    this.#copiesByValue.set(value, copy);
    if (isCollection(value) && isCollection(copy)) {
      const copiedItems = [...copy];
      for (const [index, item] of [...value].entries()) this.add(item, copiedItems[index]);
    } else if (isRecord(value) && isRecord(copy)) {
      const droppedNames = new Set<string>();
      for (const [key, item] of Object.entries(value as object)) {
        if (Object.hasOwn(copy as object, key)) this.add(item, Reflect.get(copy as object, key));
        else if (item !== undefined) droppedNames.add(key);
      }
      this.#droppedNames.set(value, droppedNames);
    }
    return this;
  }
}

/** The names of the properties that a value has and its copy lacks, at any depth. */
export function droppedNames(value: unknown, copy: unknown): readonly string[] {
  return new DroppedProperties().add(value, copy).names;
}
