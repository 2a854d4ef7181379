import { findOrAdd } from '../../base/util/lists.ts';
import { type BareType, partsOf, type Shape, type TypeModel, unwrapAlias } from '../model/model.ts';

/**
 * Computes short keys that identify types by structure, and measures the depth and size of types.
 * Comparing types by their full text would be slow, because nested types repeat their parts.
 */
export class TypeKeys {
  readonly #idsByValue = new Map<object | string, number>();
  readonly #keyCache = new WeakMap<TypeModel, string>();
  readonly #depthCache = new WeakMap<TypeModel | Shape, number>();
  readonly #partCountCache = new WeakMap<TypeModel | Shape, number>();

  /**
   * Returns a key that is the same for structurally equal types. Shapes are compared by identity.
   */
  keyOf(type: TypeModel): string {
    const unwrappedType = unwrapAlias(type);
    return findOrAdd(this.#keyCache, unwrappedType, () => this.#makeKey(unwrappedType));
  }

  /**
   * Returns the nesting depth of a type. It is used to detect type arguments that grow without end.
   */
  depthOf(type: TypeModel): number {
    const unwrappedType = unwrapAlias(type);
    const node = unwrappedType.kind === 'shape' ? unwrappedType.shape : unwrappedType;
    return findOrAdd(this.#depthCache, node, () => {
      const parts = partsWithin(unwrappedType);
      return parts.length === 0 ? 0 : 1 + this.deepest(parts);
    });
  }

  /**
   * Returns the number of parts in a type. A part that occurs several times is counted each time.
   */
  sizeOf(type: TypeModel): number {
    const unwrappedType = unwrapAlias(type);
    const node = unwrappedType.kind === 'shape' ? unwrappedType.shape : unwrappedType;
    const countParts = (): number => partsWithin(unwrappedType).reduce((sum, part) => sum + this.sizeOf(part), 1);
    return findOrAdd(this.#partCountCache, node, countParts);
  }

  deepest(types: readonly TypeModel[]): number {
    return Math.max(0, ...types.map((type) => this.depthOf(type)));
  }

  /** Interns an object or a string: returns a number that is unique to it. */
  numberOf(value: object | string): number {
    return findOrAdd(this.#idsByValue, value, () => this.#idsByValue.size);
  }

  #makeKey(type: BareType): string {
    if (type.kind === 'scalar') return type.isUnknown === true ? 'unknown' : type.scalar;
    if (type.kind === 'shape') return `#${this.numberOf(type.shape)}`;
    const parts =
      type.kind === 'literals'
        ? type.values.map((value) => `${typeof value} ${JSON.stringify(String(value))}`).sort()
        : partsOf(type).map((part) => this.keyOf(part));
    // The description is interned as a number, so that the keys of nested types stay short.
    return `${type.kind}:${this.numberOf(`${type.kind} ${attributesOf(type)}(${parts.join()})`)}`;
  }
}

/**
 * Returns the parts of a type. For a shape, those are the types that it is derived from, not its
 * fields.
 */
function partsWithin(type: BareType): readonly TypeModel[] {
  return type.kind === 'shape' ? (type.shape.expression?.parts ?? []) : partsOf(type);
}

/**
 * Returns, as text, what distinguishes a type apart from its kind and parts: `readonly`, for
 * example.
 */
function attributesOf(type: BareType): string {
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
