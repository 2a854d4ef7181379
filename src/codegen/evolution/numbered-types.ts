import { findOrAdd } from '../../base/util/lists.ts';
import { type LayoutType, type LayoutTypes, layoutText, renameReferences } from '../../codecs/layout/layout.ts';

/**
 * Replaces the names of objects and unions in layouts with numbers, in the order in which they are
 * first found. Type names have no meaning on the wire.
 */
export class NumberedTypes {
  readonly #types: LayoutTypes;
  /** The number of each type by its name. The map's insertion order is the order of the numbers. */
  readonly #numbersByName = new Map<string, number>();

  constructor(types: LayoutTypes) {
    this.#types = types;
  }

  get isEmpty(): boolean {
    return this.#numbersByName.size === 0;
  }

  type(type: LayoutType): LayoutType {
    const numbers = this.#numbersByName;
    return renameReferences(type, (name) => String(findOrAdd(numbers, name, () => numbers.size)));
  }

  /**
   * Returns the layout text for each number, covering all types that the numbered ones refer to.
   */
  texts(): readonly string[] {
    const layoutTexts: string[] = [];
    // Numbering one type may add more types to the map, and this loop visits those too.
    for (const name of this.#numbersByName.keys()) {
      const type = this.#types.get(name);
      layoutTexts.push(type === undefined ? '{}' : layoutText(this.type(type)));
    }
    return layoutTexts;
  }
}
