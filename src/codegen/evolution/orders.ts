/**
 * What a lock file remembers of a service: at each place, the order of all names that have ever
 * stood there. A name that returns takes its former position, so undoing an edit restores the
 * layout.
 *
 * The present layouts imply most of these lists. The lock file stores only the others, under
 * `history`.
 */
import {
  ANY_OBJECT,
  isDescribed,
  type LayoutField,
  type LayoutLiteral,
  type LayoutType,
  layoutFieldText,
  layoutText,
} from '../../rpc/wire/type-layout/layout.ts';
import type { History, ServiceSchema } from './lock-file.ts';
import { withoutReferences } from './reserved-field.ts';

/** A position in a type or method. */
export class Place {
  /** The name of a type, `-Name` for one that is gone, `name()` for a method, or `(error)`. */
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
    return this.#at(`.${/^[\w$]+$/u.test(name) ? name : JSON.stringify(name)}`);
  }

  /**
   * A part of a collection or tuple. A type keeps its place inside the wrappers, such as
   * `nullable`.
   */
  part(kind: string, index: number): Place {
    return COLLECTIONS.has(kind) ? this.#at(`[${index}]`) : this;
  }

  /** The member of a choice that is of this kind. */
  member(kind: string): Place {
    return this.#at(`|${kind}`);
  }

  variant(discriminant: string, tag: LayoutLiteral): Place {
    return this.field(discriminant).#at(`=${literalName(tag)}`);
  }

  #at(step: string): Place {
    return new Place(this.owner, this.path + step);
  }
}

export const ERROR_PLACE: Place = new Place('(error)');
const COLLECTIONS: ReadonlySet<string> = new Set(['list', 'set', 'map', 'record', 'tuple']);

/**
 * The lists of a place, each with the oldest name first. `optional` has whole fields, because a
 * removed one is skipped by its type. `types` has the object types that were used there, the latest
 * first.
 */
type Subject = 'required' | 'optional' | 'literals' | 'members' | 'discriminants' | 'variants' | 'types';

export class Orders {
  /** By owner, and by subject and path. */
  readonly #lists = new Map<string, Map<string, readonly string[]>>();

  /**
   * Where `history` contradicts the `present` layouts, as it may after a merge, the layouts count.
   */
  constructor(present?: ServiceSchema, history: History = new Map()) {
    if (present !== undefined) this.#addService(present);
    for (const [owner, lists] of history) {
      const own = this.#listsOf(owner);
      for (const [key, names] of lists) own.set(key, mergeLists(key, names, own.get(key)));
    }
  }

  /** Every list, for a service that is gone. */
  get all(): History {
    return this.#lists;
  }

  at(place: Place | undefined, subject: Subject): readonly string[] {
    return (place && this.#lists.get(place.owner)?.get(keyOf(place, subject))) ?? [];
  }

  hasType(name: string): boolean {
    return this.#lists.has(name);
  }

  /**
   * Returns what the lock file must store beside the `next` layouts. `origins` has, for their
   * types, the names in these orders.
   */
  historyBeside(next: ServiceSchema, origins: ReadonlyMap<string, string>): History {
    const heirs = this.#heirs(origins);
    const renamed = (key: string, names: readonly string[]): readonly string[] =>
      key.startsWith('types') ? names.flatMap((name) => heirs.get(name)?.[0] ?? []) : names;
    const implied = new Orders(next).#lists;
    const history = new Map<string, Map<string, readonly string[]>>();
    for (const [former, lists] of this.#lists)
      for (const owner of heirs.get(former) ?? [])
        for (const [key, names] of lists) {
          const present = implied.get(owner)?.get(key);
          const all = mergeLists(key, renamed(key, names), present);
          if (!isSameList(all, present ?? [])) history.set(owner, (history.get(owner) ?? new Map()).set(key, all));
        }
    return history;
  }

  /**
   * The next names of each owner. A type that is gone gives up its name, or it would be mistaken
   * for one that is renamed to it.
   */
  #heirs(origins: ReadonlyMap<string, string>): ReadonlyMap<string, readonly string[]> {
    const heirs = new Map<string, readonly string[]>();
    for (const [name, origin] of origins) heirs.set(origin, [...(heirs.get(origin) ?? []), name]);
    for (const [owner, lists] of this.#lists) {
      if (heirs.has(owner) || lists.size === 0) continue;
      let name = owner;
      if (!owner.endsWith(')') && !owner.startsWith('-')) while (this.#lists.has(name)) name = `-${name}`;
      heirs.set(owner, [name]);
    }
    return heirs;
  }

  #addService({ methods, error, types }: ServiceSchema): void {
    for (const [name, { request, response }] of methods) {
      this.#addType(Place.ofMessage(name, 'request'), request);
      this.#addType(Place.ofMessage(name, 'response'), response);
    }
    this.#addType(ERROR_PLACE, error);
    for (const [name, type] of types) {
      this.#listsOf(name);
      // Values that describe themselves have no order to keep.
      if (!isDescribed(type)) this.#addType(new Place(name), type);
    }
  }

  #addType(place: Place, type: LayoutType | undefined): void {
    if (type === undefined || type.kind === 'scalar') return;
    if (type.kind === 'reference') return this.#add(place, 'types', [type.name]);
    if (type.kind === 'literals') return this.#add(place, 'literals', type.values.map(literalName));
    if (type.kind === 'struct') return this.#addFields(place, type.fields);
    if (type.kind === 'union') {
      const { discriminant, variants } = type;
      const tags = variants.map(({ tag }) => literalName(tag));
      this.#add(place, 'discriminants', [discriminant]);
      this.#add(place.field(discriminant), 'variants', tags);
      for (const { tag, fields } of variants) this.#addFields(place.variant(discriminant, tag), fields);
    } else if (type.name === 'choice') {
      this.#add(place, 'members', type.parts.map(memberKind));
      for (const part of type.parts) this.#addType(place.member(memberKind(part)), part);
    } else for (const [index, part] of type.parts.entries()) this.#addType(place.part(type.name, index), part);
  }

  #addFields(place: Place, fields: readonly LayoutField[]): void {
    const required = fields.filter(({ optional }) => !optional).map(({ name }) => name);
    this.#add(place, 'required', required);
    this.#add(place, 'optional', fields.filter(({ optional }) => optional).map(skippableText));
    for (const { name, type } of fields) this.#addType(place.field(name), type);
  }

  /** A required field can have the name of a reserved one. It comes first, and counts. */
  #add(place: Place, subject: Subject, names: readonly string[]): void {
    const lists = this.#listsOf(place.owner);
    if (names.length > 0 && !lists.has(keyOf(place, subject))) lists.set(keyOf(place, subject), names);
  }

  #listsOf(owner: string): Map<string, readonly string[]> {
    const lists = this.#lists.get(owner) ?? new Map<string, readonly string[]>();
    this.#lists.set(owner, lists);
    return lists;
  }
}

/** How a list names a literal. */
export function literalName(value: LayoutLiteral): string {
  return layoutText({ kind: 'literals', values: [value] }, 'readable');
}

function keyOf({ path }: Place, subject: Subject): string {
  return path === '' ? subject : `${subject} ${path}`;
}

function mergeLists(key: string, former: readonly string[], present: readonly string[] | undefined): readonly string[] {
  if (present === undefined) return former;
  // A layout keeps all of its optional fields itself.
  if (key.startsWith('optional')) return present;
  const isPresent = (name: string): boolean => present.includes(name);
  const extended = [...new Set([...former, ...present])];
  const isInOrder = !key.startsWith('types') && isSameList(extended.filter(isPresent), present);
  return isInOrder ? extended : [...present, ...extended.filter((name) => !isPresent(name))];
}

function isSameList(one: readonly string[], other: readonly string[]): boolean {
  return one.length === other.length && one.every((name, index) => name === other[index]);
}

function skippableText(field: LayoutField): string {
  return layoutFieldText({ ...field, type: withoutReferences(field.type), isReserved: false }, 'readable');
}

/** What tells the members of a choice apart: each is of another kind. */
function memberKind(type: LayoutType): string {
  if (type.kind === 'reference' || (type.kind === 'scalar' && type.name === ANY_OBJECT)) return 'shape';
  return type.kind === 'scalar' || type.kind === 'composite' ? type.name : type.kind;
}
