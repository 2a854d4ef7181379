import { type BareType, partsOf, type Shape, type TypeModel, unwrapAlias } from '../model.ts';

/**
 * Compares types by short keys. Comparing their full text would be slow, because nested types
 * repeat their parts.
 */
export class TypeKeys {
  readonly #numbers = new Map<object | string, number>();
  readonly #keys = new WeakMap<TypeModel, string>();
  readonly #depths = new WeakMap<TypeModel | Shape, number>();
  readonly #sizes = new WeakMap<TypeModel | Shape, number>();

  /** Equal types have equal keys. Shapes are equal when they are the same shape. */
  keyOf(type: TypeModel): string {
    const bare = unwrapAlias(type);
    const key = this.#keys.get(bare) ?? this.#makeKey(bare);
    this.#keys.set(bare, key);
    return key;
  }

  /**
   * How deep a type is nested: a type argument that grows with every use gets deeper without end.
   */
  depthOf(type: TypeModel): number {
    const bare = unwrapAlias(type);
    const node = bare.kind === 'shape' ? bare.shape : bare;
    const known = this.#depths.get(node);
    if (known !== undefined) return known;
    const parts = partsWithin(bare);
    const depth = parts.length === 0 ? 0 : 1 + this.deepest(parts);
    this.#depths.set(node, depth);
    return depth;
  }

  /**
   * How many types a type consists of, with those that it contains several times counted each time.
   */
  sizeOf(type: TypeModel): number {
    const bare = unwrapAlias(type);
    const node = bare.kind === 'shape' ? bare.shape : bare;
    const known = this.#sizes.get(node);
    if (known !== undefined) return known;
    const size = partsWithin(bare).reduce((sum, part) => sum + this.sizeOf(part), 1);
    this.#sizes.set(node, size);
    return size;
  }

  /** The depth of the deepest of several types. */
  deepest(types: readonly TypeModel[]): number {
    return Math.max(0, ...types.map((type) => this.depthOf(type)));
  }

  /** Returns a number that identifies an object or a text. */
  numberOf(value: object | string): number {
    const number = this.#numbers.get(value) ?? this.#numbers.size;
    this.#numbers.set(value, number);
    return number;
  }

  #makeKey(type: BareType): string {
    if (type.kind === 'scalar') return type.isUnknown === true ? 'unknown' : type.scalar;
    if (type.kind === 'shape') return `#${this.numberOf(type.shape)}`;
    const parts =
      type.kind === 'literals'
        ? type.values.map((value) => `${typeof value} ${JSON.stringify(String(value))}`).sort()
        : partsOf(type).map((part) => this.keyOf(part));
    // A number instead of the text, so that keys of nested types stay short.
    return `${type.kind}:${this.numberOf(`${type.kind} ${marksOf(type)}(${parts.join()})`)}`;
  }
}

/** The types that a type is made of; for objects those that its name mentions. */
function partsWithin(type: BareType): readonly TypeModel[] {
  return type.kind === 'shape' ? (type.shape.expression?.parts ?? []) : partsOf(type);
}

/** What a type says besides its kind and parts. */
function marksOf(type: BareType): string {
  switch (type.kind) {
    case 'list':
    case 'set':
    case 'map':
      return type.readonly === true ? 'readonly' : '';
    case 'tuple':
      return `${type.readonly === true} ${type.required} ${type.rest !== undefined}`;
    case 'limited':
      return JSON.stringify(type.limits);
    default:
      return '';
  }
}
