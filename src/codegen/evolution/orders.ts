/**
 * The orders that a lock file records for a service. For each place in a type or method, it has the
 * order of all names (fields, literals or union members) that have ever been there. A name that is
 * removed and added again gets its former position, so undoing an edit restores the layout.
 *
 * Most of these lists can be derived from the current layouts. The lock file stores only the
 * others, under `history`.
 */

import { findOrAdd } from '../../base/util/lists.ts';
import {
  ANY_OBJECT,
  isDescribed,
  type LayoutField,
  type LayoutLiteral,
  type LayoutType,
  layoutFieldText,
  layoutText,
} from '../../codecs/layout/layout.ts';
import type { History, ServiceSchema } from './lock-file.ts';
import { withoutReferences } from './reserved-field.ts';

/**
 * Identifies a position within a type or method. For example, the field `price` of the type `Item`
 * has the owner `Item` and the path `.price`.
 */
export class Place {
  /** The name of a type, `-Name` for a removed type, `name()` for a method, or `(error)`. */
  readonly owner: string;
  readonly path: string;

  constructor(owner: string, path = '') {
    this.owner = owner;
    this.path = path;
  }

  static ofMessage(method: string, message: 'request' | 'response'): Place {
    return new Place(`${method}()`, message);
  }

  field(name: string): Place {
    return this.#childPlace(`.${/^[\w$]+$/u.test(name) ? name : JSON.stringify(name)}`);
  }

  /**
   * Returns the place of a part of a collection or tuple. A wrapper such as `nullable` adds no
   * step, so the type inside it has the same place.
   */
  part(kind: string, index: number): Place {
    return COLLECTION_KINDS.has(kind) ? this.#childPlace(`[${index}]`) : this;
  }

  member(kind: string): Place {
    return this.#childPlace(`|${kind}`);
  }

  variant(discriminant: string, tag: LayoutLiteral): Place {
    return this.field(discriminant).#childPlace(`=${literalName(tag)}`);
  }

  #childPlace(step: string): Place {
    return new Place(this.owner, this.path + step);
  }
}

/** The place of a service's error type. */
export const ERROR_PLACE: Place = new Place('(error)');
const COLLECTION_KINDS: ReadonlySet<string> = new Set(['list', 'set', 'map', 'record', 'tuple']);

/**
 * The kinds of ordered list that are recorded for a place. A list holds names, the oldest first,
 * with two exceptions:
 * - `optional` holds whole fields, because a reader needs the type of a removed field to skip it.
 * - `types` holds the object types that have been used at the place, the latest first.
 */
type ListKind = 'required' | 'optional' | 'literals' | 'members' | 'discriminants' | 'variants' | 'types';

/** The ordered lists of names for every place of one service. */
export class Orders {
  /** The lists, by owner and then by a key that combines the kind of list and the path. */
  readonly #listsByOwner = new Map<string, Map<string, readonly string[]>>();

  /**
   * Combines the current layouts with the stored history. If they contradict each other, as they
   * may after a git merge, the layouts win.
   */
  constructor(present?: ServiceSchema, history: History = new Map()) {
    if (present !== undefined) this.#addService(present);
    for (const [owner, lists] of history) {
      const ownerLists = this.#listsOf(owner);
      for (const [key, names] of lists) ownerLists.set(key, mergeLists(key, names, ownerLists.get(key)));
    }
  }

  /** All lists. They become the history of a service that has been removed. */
  get all(): History {
    return this.#listsByOwner;
  }

  at(place: Place | undefined, listKind: ListKind): readonly string[] {
    return (place && this.#listsByOwner.get(place.owner)?.get(keyOf(place, listKind))) ?? [];
  }

  hasType(name: string): boolean {
    return this.#listsByOwner.has(name);
  }

  /**
   * Returns the history to store in the lock file for `next`, the new version of the service. The
   * history has only the lists that cannot be derived from the layouts of `next`. `origins` maps
   * the name of each type in `next` to its name in the previous version.
   */
  historyBeside(next: ServiceSchema, origins: ReadonlyMap<string, string>): History {
    const successors = this.#successorNames(origins);
    const applyRenames = (key: string, names: readonly string[]): readonly string[] =>
      key.startsWith('types') ? names.flatMap((name) => successors.get(name)?.[0] ?? []) : names;
    const impliedLists = new Orders(next).#listsByOwner;
    const history = new Map<string, Map<string, readonly string[]>>();
    for (const [formerOwner, lists] of this.#listsByOwner)
      for (const owner of successors.get(formerOwner) ?? [])
        for (const [key, names] of lists) {
          const presentNames = impliedLists.get(owner)?.get(key);
          const mergedNames = mergeLists(key, applyRenames(key, names), presentNames);
          if (!isSameList(mergedNames, presentNames ?? []))
            history.set(owner, (history.get(owner) ?? new Map()).set(key, mergedNames));
        }
    return history;
  }

  /**
   * Maps the name of each type and method in the previous version to its names in the next version.
   * A removed type gets the prefix `-`, so `Item` becomes `-Item`. This keeps it apart from another
   * type that is later renamed to `Item`.
   */
  #successorNames(origins: ReadonlyMap<string, string>): ReadonlyMap<string, readonly string[]> {
    const successors = new Map<string, readonly string[]>();
    for (const [name, origin] of origins) successors.set(origin, [...(successors.get(origin) ?? []), name]);
    for (const [owner, lists] of this.#listsByOwner) {
      if (successors.has(owner) || lists.size === 0) continue;
      let name = owner;
      if (!owner.endsWith(')') && !owner.startsWith('-')) while (this.#listsByOwner.has(name)) name = `-${name}`;
      successors.set(owner, [name]);
    }
    return successors;
  }

  #addService({ methods, error, types }: ServiceSchema): void {
    for (const [name, { request, response }] of methods) {
      this.#addType(Place.ofMessage(name, 'request'), request);
      this.#addType(Place.ofMessage(name, 'response'), response);
    }
    this.#addType(ERROR_PLACE, error);
    for (const [name, type] of types) {
      this.#listsOf(name);
      // Self-describing values do not depend on positions, so there is no order to preserve.
      if (!isDescribed(type)) this.#addType(new Place(name), type);
    }
  }

  #addType(place: Place, type: LayoutType | undefined): void {
    if (type === undefined || type.kind === 'scalar') return;
    if (type.kind === 'reference') return this.#addList(place, 'types', [type.name]);
    if (type.kind === 'literals') return this.#addList(place, 'literals', type.values.map(literalName));
    if (type.kind === 'struct') return this.#addFields(place, type.fields);
    if (type.kind === 'union') {
      const { discriminant, variants } = type;
      const tags = variants.map(({ tag }) => literalName(tag));
      this.#addList(place, 'discriminants', [discriminant]);
      this.#addList(place.field(discriminant), 'variants', tags);
      for (const { tag, fields } of variants) this.#addFields(place.variant(discriminant, tag), fields);
    } else if (type.name === 'choice') {
      this.#addList(place, 'members', type.parts.map(memberKind));
      for (const part of type.parts) this.#addType(place.member(memberKind(part)), part);
    } else for (const [index, part] of type.parts.entries()) this.#addType(place.part(type.name, index), part);
  }

  #addFields(place: Place, fields: readonly LayoutField[]): void {
    const requiredNames = fields.filter(({ optional }) => !optional).map(({ name }) => name);
    this.#addList(place, 'required', requiredNames);
    this.#addList(place, 'optional', fields.filter(({ optional }) => optional).map(skippableText));
    for (const { name, type } of fields) this.#addType(place.field(name), type);
  }

  /**
   * Stores a list, unless the place already has one of that kind. That happens if a required field
   * has the same name as a removed optional field, whose position is still reserved. The required
   * field is added first, so its list is kept.
   */
  #addList(place: Place, listKind: ListKind, names: readonly string[]): void {
    const lists = this.#listsOf(place.owner);
    if (names.length > 0 && !lists.has(keyOf(place, listKind))) lists.set(keyOf(place, listKind), names);
  }

  #listsOf(owner: string): Map<string, readonly string[]> {
    return findOrAdd(this.#listsByOwner, owner, () => new Map<string, readonly string[]>());
  }
}

/** Returns the text that represents a literal in a list. */
export function literalName(value: LayoutLiteral): string {
  return layoutText({ kind: 'literals', values: [value] }, 'readable');
}

function keyOf({ path }: Place, listKind: ListKind): string {
  return path === '' ? listKind : `${listKind} ${path}`;
}

function mergeLists(key: string, former: readonly string[], present: readonly string[] | undefined): readonly string[] {
  if (present === undefined) return former;
  // The current layout already lists every optional field, including removed ones, so it needs no
  // history.
  if (key.startsWith('optional')) return present;
  const isPresent = (name: string): boolean => present.includes(name);
  const combinedNames = [...new Set([...former, ...present])];
  const isInOrder = !key.startsWith('types') && isSameList(combinedNames.filter(isPresent), present);
  return isInOrder ? combinedNames : [...present, ...combinedNames.filter((name) => !isPresent(name))];
}

function isSameList(one: readonly string[], other: readonly string[]): boolean {
  return one.length === other.length && one.every((name, index) => name === other[index]);
}

function skippableText(field: LayoutField): string {
  return layoutFieldText({ ...field, type: withoutReferences(field.type), isReserved: false }, 'readable');
}

/**
 * Returns the kind of a `choice` member. It identifies the member, because no two have the same
 * kind.
 */
function memberKind(type: LayoutType): string {
  if (type.kind === 'reference' || (type.kind === 'scalar' && type.name === ANY_OBJECT)) return 'shape';
  return type.kind === 'scalar' || type.kind === 'composite' ? type.name : type.kind;
}
