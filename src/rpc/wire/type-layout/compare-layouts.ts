import {
  ANY_OBJECT,
  isDescribed,
  type LayoutComposite,
  type LayoutField,
  type LayoutType,
  type LayoutTypes,
  type LayoutUnion,
  layoutLiteralText,
  layoutText,
  type MethodSchema,
  resolveReference,
} from './layout.ts';
import { acceptsAll, type UnionConflict } from './subtypes.ts';

/**
 * Returns every difference between two descriptions of a method; none when both mean the same
 * bytes. Only the generator passes `losesProperties`: its work has no limit, and it refuses no
 * call.
 */
export function compareLayouts(
  first: MethodSchema,
  second: MethodSchema,
  losesProperties?: UnionConflict,
): readonly LayoutDifference[] {
  return new Comparison(first.types, second.types, losesProperties).methods(first, second);
}

/** The current position in a message. */
interface Place {
  readonly path: string;
  /** The name of the enclosing type. */
  readonly type: string | undefined;
  /** The length of the path to that type. */
  readonly typeAt?: number;
}

class Comparison {
  readonly #firstTypes: LayoutTypes;
  readonly #secondTypes: LayoutTypes;
  readonly #differences: LayoutDifference[] = [];
  /** Pairs of references that were compared or are being compared: types may contain themselves. */
  readonly #visited = new Set<string>();
  readonly #losesProperties: UnionConflict | undefined;
  #steps = 0;
  #isTooLarge = false;

  constructor(firstTypes: LayoutTypes, secondTypes: LayoutTypes, losesProperties: UnionConflict | undefined) {
    this.#losesProperties = losesProperties;
    this.#firstTypes = firstTypes;
    this.#secondTypes = secondTypes;
  }

  methods(first: MethodSchema, second: MethodSchema): readonly LayoutDifference[] {
    if (first.kind !== second.kind) {
      this.#report(
        'kindChanged',
        { path: '', type: undefined },
        { subject: 'the call kind', first: first.kind, second: second.kind },
      );
      return this.#differences;
    }
    this.#types(first.request, second.request, { path: 'request', type: undefined });
    this.#responses(first.response, second.response);
    this.#errors(first.error, second.error);
    return this.#differences;
  }

  /** A response without a value equals an object without fields: both are no bytes. */
  #responses(first: LayoutType | undefined, second: LayoutType | undefined): void {
    const place: Place = { path: 'response', type: undefined };
    if (first && second) return this.#types(first, second, place);
    if (!first && !second) return;
    const given = first
      ? resolveReference(first, this.#firstTypes)
      : second && resolveReference(second, this.#secondTypes);
    if (given?.kind === 'struct') return this.#types(first ?? EMPTY, second ?? EMPTY, place);
    const texts = {
      subject: 'the answer',
      first: first ? layoutText(first) : 'void',
      second: second ? layoutText(second) : 'void',
    };
    this.#report(first ? 'answerRemoved' : 'answerAdded', place, texts);
  }

  /** Unreadable error details are passed on as bytes, so one side may have no type for them. */
  #errors(first: LayoutType | undefined, second: LayoutType | undefined): void {
    const place: Place = { path: 'error', type: undefined };
    if (first && second) return this.#types(first, second, place);
    const subject = 'the error type';
    if (first) this.#report('errorRemoved', place, { subject, first: layoutText(first), second: '' });
    if (second) this.#report('errorAdded', place, { subject, first: '', second: layoutText(second) });
  }

  #types(first: LayoutType, second: LayoutType, place: Place): void {
    if (++this.#steps > MAX_STEPS) return this.#tooLarge(place);
    if (first.kind === 'reference' || second.kind === 'reference') {
      const key = `${layoutText(first)} ${layoutText(second)}`;
      this.#steps += key.length / CHARACTERS_PER_STEP;
      if (this.#visited.has(key)) return;
      this.#visited.add(key);
      // A peer can give one long type many names.
      this.#steps += layoutText(resolveReference(second, this.#secondTypes) ?? second).length / CHARACTERS_PER_STEP;
      const type = second.kind === 'reference' ? second.name : first.kind === 'reference' ? first.name : undefined;
      return this.#bareTypes(first, second, { path: place.path, type, typeAt: place.path.length });
    }
    this.#bareTypes(first, second, place);
  }

  #bareTypes(first: LayoutType, second: LayoutType, place: Place): void {
    const one = resolveReference(first, this.#firstTypes);
    const other = resolveReference(second, this.#secondTypes);
    if (one?.kind === 'scalar' && other?.kind === 'scalar') return this.#scalars(one.name, other.name, place);
    if (one?.kind === 'literals' && other?.kind === 'literals') {
      return this.#prefix(one.values.map(layoutLiteralText), other.values.map(layoutLiteralText), {
        place,
        what: 'literal',
      });
    }
    if (one?.kind === 'struct' && other?.kind === 'struct') return this.#fields(one.fields, other.fields, place);
    if (one?.kind === 'union' && other?.kind === 'union') return this.#unions(one, other, place);
    if (isDescribed(one) && isDescribed(other)) return this.#described(first, second, place);
    if (one?.kind === 'composite' && other?.kind === 'composite' && one.name === other.name) {
      return this.#parts(one, other, place);
    }
    if (one && other && isSkipped(one, other)) return;
    this.#typeChanged(first, second, place);
  }

  #scalars(first: string, second: string, place: Place): void {
    if (first === second) return;
    const family = INTEGER_FAMILIES.find((names) => names.includes(first) && names.includes(second));
    const change =
      family === undefined ? 'typeChanged' : family.indexOf(first) < family.indexOf(second) ? 'widened' : 'narrowed';
    this.#report(change, place, { subject: place.path, first, second });
  }

  /** A self-describing value cannot be misread, only rejected. */
  #described(first: LayoutType, second: LayoutType, place: Place): void {
    this.#steps += DESCRIBED_STEPS;
    const [one, other] = [
      { type: first, types: this.#firstTypes },
      { type: second, types: this.#secondTypes },
    ];
    const texts = { subject: place.path, first: '', second: '' };
    if (!acceptsAll(other, one)) this.#report('valuesRemoved', place, texts);
    else if (this.#losesProperties && !acceptsAll(other, one, this.#losesProperties))
      this.#report('propertiesLost', place, texts);
    else if (!acceptsAll(one, other)) this.#report('valuesAdded', place, texts);
  }

  #fields(first: readonly LayoutField[], second: readonly LayoutField[], place: Place): void {
    compareFields(first, second, {
      both: (one, other) => this.#types(one.type, other.type, { ...place, path: `${place.path}.${one.name}` }),
      differs: (change, one, other) => {
        const name = one?.name ?? other?.name ?? '';
        const texts = { subject: name, first: one ? fieldText(one) : '', second: other ? fieldText(other) : '' };
        this.#report(change, { ...place, path: `${place.path}.${name}` }, texts);
      },
    });
  }

  #unions(first: LayoutUnion, second: LayoutUnion, place: Place): void {
    if (first.discriminant !== second.discriminant) {
      const texts = { subject: first.discriminant, first: first.discriminant, second: second.discriminant };
      return this.#report('discriminantChanged', place, texts);
    }
    const tags = (union: LayoutUnion): string[] => union.variants.map(({ tag }) => layoutLiteralText(tag));
    this.#prefix(tags(first), tags(second), { place, what: 'variant' });
    first.variants.forEach((variant, index) => {
      const other = second.variants[index];
      if (other?.tag !== variant.tag) return;
      this.#fields(variant.fields, other.fields, { ...place, path: `${place.path}(${String(variant.tag)})` });
    });
  }

  #parts(first: LayoutComposite, second: LayoutComposite, place: Place): void {
    if (first.name === 'choice') this.#choices(first, second, place);
    else if (first.parts.length !== second.parts.length) this.#typeChanged(first, second, place);
    else this.#partsInPlace(first, second, place);
  }

  #choices(first: LayoutComposite, second: LayoutComposite, place: Place): void {
    const added = second.parts.slice(first.parts.length);
    const removed = first.parts.slice(second.parts.length);
    for (const part of added)
      this.#report('variantAdded', place, { subject: layoutText(part), first: '', second: layoutText(part) });
    for (const part of removed)
      this.#report('variantRemoved', place, { subject: layoutText(part), first: layoutText(part), second: '' });
    this.#partsInPlace(first, second, place);
  }

  #partsInPlace(first: LayoutComposite, second: LayoutComposite, place: Place): void {
    const step = STEPS[first.name];
    first.parts.forEach((part, index) => {
      const other = second.parts[index];
      if (other) this.#types(part, other, { ...place, path: `${place.path}${step?.[index] ?? `[${index}]`}` });
    });
  }

  /** Values that are sent as their index in a list: one side may have more of them at the end. */
  #prefix(
    first: readonly string[],
    second: readonly string[],
    about: { readonly place: Place; readonly what: 'literal' | 'variant' },
  ): void {
    const { place, what } = about;
    const common = Math.min(first.length, second.length);
    const moved = first.slice(0, common).findIndex((value, index) => value !== second[index]);
    if (moved !== -1) {
      const [one = '', other = ''] = [first[moved], second[moved]];
      return this.#report(`${what}Moved`, place, { subject: one, first: one, second: other });
    }
    for (const value of second.slice(common))
      this.#report(`${what}Added`, place, { subject: value, first: '', second: value });
    for (const value of first.slice(common))
      this.#report(`${what}Removed`, place, { subject: value, first: value, second: '' });
  }

  #typeChanged(first: LayoutType, second: LayoutType, place: Place): void {
    const one = this.#shown(first, this.#firstTypes);
    const other = this.#shown(second, this.#secondTypes);
    this.#report('typeChanged', place, { subject: place.path, first: one, second: other });
  }

  /**
   * Objects and unions are shown by their kind: their fields would fill pages, and their names may
   * be numbers. Inside of another type, so is what is referred to: a peer could describe a type
   * that contains itself, or one that doubles with each reference.
   */
  #shown(type: LayoutType, types: LayoutTypes, isPart = false): string {
    const bare = resolveReference(type, types);
    if (bare === undefined) return 'unknown';
    if (bare.kind === 'struct') return 'an object';
    if (bare.kind === 'union') return 'a union of objects';
    if (isDescribed(bare)) return 'a self-describing value';
    if (isPart && type.kind === 'reference')
      return bare.kind === 'literals' ? 'literals' : bare.name.slice(0, MAX_SHOWN_NAME);
    if (bare.kind !== 'composite') return layoutText(bare);
    return `${bare.name}(${bare.parts.map((part) => this.#shown(part, types, true)).join(', ')})`;
  }

  #tooLarge(place: Place): void {
    if (this.#isTooLarge) return;
    this.#isTooLarge = true;
    this.#report('tooLarge', place, { subject: 'the definition', first: '', second: '' });
  }

  #report(
    change: LayoutChange,
    place: Place,
    texts: { readonly subject: string; readonly first: string; readonly second: string },
  ): void {
    const { path, type, typeAt = 0 } = place;
    const within = path.slice(typeAt).replace(/^\./u, '');
    this.#steps++;
    this.#differences.push({ change, path, type, within, ...texts });
  }
}

/** An object in a removed field is skipped, whatever its type. */
function isSkipped(first: LayoutType, second: LayoutType): boolean {
  const isObject = (type: LayoutType): boolean => type.kind === 'struct' || type.kind === 'union' || isDescribed(type);
  const isAnyObject = (type: LayoutType): boolean => type.kind === 'scalar' && type.name === ANY_OBJECT;
  return (isAnyObject(first) && isObject(second)) || (isAnyObject(second) && isObject(first));
}

function fieldText(field: LayoutField): string {
  return `${field.name}${field.optional ? '?' : ''}`;
}

const EMPTY: LayoutType = { kind: 'struct', fields: [] };

/** Integers with the same encoding, from the narrowest to the widest. */
const INTEGER_FAMILIES: readonly (readonly string[])[] = [
  ['int8', 'int16', 'int32'],
  ['uint8', 'uint16', 'uint32'],
];

/** How a path shows the parts of a type. */
const STEPS: Readonly<Record<string, readonly string[]>> = {
  list: ['[]'],
  set: ['[]'],
  record: ['[]'],
  map: ['[key]', '[]'],
  nullable: [''],
  undefinable: [''],
  optional: [''],
  rest: ['[]'],
};

/** More than any definition needs. A peer's description must not keep this process busy. */
const MAX_STEPS = 20_000;
const CHARACTERS_PER_STEP = 32;
const DESCRIBED_STEPS = 100;
const MAX_SHOWN_NAME = 20;

/** Receives the result of {@link compareFields}. */
interface FieldReport {
  /** Both have the field at the same position: compare their types. */
  both(first: LayoutField, second: LayoutField): void;
  differs(change: LayoutChange, first: LayoutField | undefined, second: LayoutField | undefined): void;
}

/**
 * Compares the fields of an object. Required fields follow each other without a gap, so both sides
 * must have the same ones in the same order. Optional fields have a bit each, so one side may have
 * more of them, as long as the common ones have the same bits.
 */
function compareFields(first: readonly LayoutField[], second: readonly LayoutField[], report: FieldReport): void {
  const sides = { first: new FieldList(first), second: new FieldList(second) };
  compareRequired(sides, report);
  comparePlaces(sides, report);
}

class FieldList {
  readonly required: readonly LayoutField[];
  /** By presence bit, reserved ones included. */
  readonly places: readonly LayoutField[];
  readonly requiredNames: ReadonlyMap<string, LayoutField>;
  readonly optionalNames: ReadonlyMap<string, LayoutField>;

  constructor(fields: readonly LayoutField[]) {
    this.required = fields.filter((field) => !field.optional);
    this.places = fields.filter((field) => field.optional);
    this.requiredNames = new Map(this.required.map((field) => [field.name, field]));
    this.optionalNames = new Map(this.places.filter((field) => !field.isReserved).map((field) => [field.name, field]));
  }
}

interface Sides {
  readonly first: FieldList;
  readonly second: FieldList;
}

function compareRequired({ first, second }: Sides, report: FieldReport): void {
  const renamed = renamedFields({ first, second });
  let isWhole = true;
  for (const field of first.required) {
    const other = second.requiredNames.get(field.name);
    if (other) {
      report.both(field, other);
      continue;
    }
    isWhole = false;
    const optional = second.optionalNames.get(field.name);
    const renaming = renamed.get(field);
    if (optional) report.differs('becameOptional', field, optional);
    else if (renaming) report.differs('renamed', field, renaming);
    else report.differs('requiredRemoved', field, undefined);
  }
  const taken = new Set(renamed.values());
  for (const field of second.required) {
    if (first.requiredNames.has(field.name) || taken.has(field)) continue;
    isWhole = false;
    const optional = first.optionalNames.get(field.name);
    if (optional) report.differs('becameRequired', optional, field);
    else report.differs('requiredAdded', undefined, field);
  }
  if (!isWhole) return;
  const moved = first.required.findIndex((field, index) => field.name !== second.required[index]?.name);
  if (moved !== -1) report.differs('requiredMoved', first.required[moved], second.required[moved]);
}

/** A field was renamed when each side has a name there that the other does not know. */
function renamedFields({ first, second }: Sides): ReadonlyMap<LayoutField, LayoutField> {
  const renamed = new Map<LayoutField, LayoutField>();
  if (first.required.length !== second.required.length) return renamed;
  first.required.forEach((field, index) => {
    const other = second.required[index] as LayoutField;
    const isGone = !second.requiredNames.has(field.name) && !second.optionalNames.has(field.name);
    const isNew = !first.requiredNames.has(other.name) && !first.optionalNames.has(other.name);
    if (isGone && isNew) renamed.set(field, other);
  });
  return renamed;
}

function comparePlaces({ first, second }: Sides, report: FieldReport): void {
  const common = Math.min(first.places.length, second.places.length);
  for (let place = 0; place < common; place++) {
    const one = first.places[place] as LayoutField;
    const other = second.places[place] as LayoutField;
    if (one.name !== other.name) {
      // All later fields are out of place too. A field that became required was already reported.
      if (!isRequiredIn(second, one) && !isRequiredIn(first, other)) report.differs('optionalMoved', one, other);
      return;
    }
    if (!one.isReserved && other.isReserved) report.differs('optionalRemoved', one, other);
    if (one.isReserved && !other.isReserved) report.differs('optionalRestored', one, other);
    report.both(one, other);
  }
  for (const field of first.places.slice(common)) {
    if (!field.isReserved && !second.requiredNames.has(field.name)) report.differs('optionalRemoved', field, undefined);
  }
  for (const field of second.places.slice(common)) {
    if (!field.isReserved && !first.requiredNames.has(field.name)) report.differs('optionalAdded', undefined, field);
  }
}

/**
 * Whether the other side requires an optional field. A reserved position is no field: both sides
 * may require one of its name.
 */
function isRequiredIn(other: FieldList, field: LayoutField): boolean {
  return !field.isReserved && other.requiredNames.has(field.name);
}

/** A difference between two descriptions of a method. */
export interface LayoutDifference {
  readonly change: LayoutChange;
  /** The path from the message, for example `request.options.limit` or `response[].owner`. */
  readonly path: string;
  /** The name of the enclosing object or union, if it has one in either description. */
  readonly type: string | undefined;
  /**
   * The path from that type, for example `limit`. Empty when the type itself differs; the whole
   * path without a type.
   */
  readonly within: string;
  /** The field, literal or member that differs. */
  readonly subject: string;
  /** What the two descriptions have there, as text; empty for nothing. */
  readonly first: string;
  readonly second: string;
}

/** What can differ. */
export type LayoutChange =
  | 'optionalAdded'
  | 'optionalRemoved'
  | 'optionalRestored'
  | 'optionalMoved'
  | 'requiredAdded'
  | 'requiredRemoved'
  | 'requiredMoved'
  | 'renamed'
  | 'becameOptional'
  | 'becameRequired'
  | 'literalAdded'
  | 'literalRemoved'
  | 'literalMoved'
  | 'variantAdded'
  | 'variantRemoved'
  | 'variantMoved'
  | 'discriminantChanged'
  | 'widened'
  | 'narrowed'
  | 'valuesAdded'
  | 'valuesRemoved'
  | 'propertiesLost'
  | 'typeChanged'
  | 'answerAdded'
  | 'answerRemoved'
  | 'errorAdded'
  | 'errorRemoved'
  | 'kindChanged'
  | 'tooLarge';

/**
 * What a change means for an old and a new program:
 *
 * - `compatible`: they understand each other in both directions.
 * - `partly`: a call fails only if it carries a value that the other side does not know. Caused by
 *   removing what others may still use.
 * - `breaking`: they cannot read each other's messages, so calls are refused.
 */
export type Verdict = 'compatible' | 'partly' | 'breaking';

/**
 * The verdict for each change from the first description (the old one, or the client's) to the
 * second (the new one, or the server's).
 */
export const LAYOUT_CHANGES: Readonly<Record<LayoutChange, Verdict>> = {
  optionalAdded: 'compatible',
  optionalRemoved: 'compatible',
  optionalRestored: 'compatible',
  optionalMoved: 'breaking',
  requiredAdded: 'breaking',
  requiredRemoved: 'breaking',
  requiredMoved: 'breaking',
  renamed: 'breaking',
  becameOptional: 'breaking',
  becameRequired: 'breaking',
  literalAdded: 'compatible',
  literalRemoved: 'partly',
  literalMoved: 'breaking',
  variantAdded: 'compatible',
  variantRemoved: 'partly',
  variantMoved: 'breaking',
  discriminantChanged: 'breaking',
  widened: 'compatible',
  narrowed: 'partly',
  valuesAdded: 'compatible',
  valuesRemoved: 'partly',
  propertiesLost: 'partly',
  typeChanged: 'breaking',
  answerAdded: 'partly',
  answerRemoved: 'breaking',
  errorAdded: 'compatible',
  errorRemoved: 'compatible',
  kindChanged: 'breaking',
  tooLarge: 'breaking',
};

export function verdictOf({ change }: LayoutDifference): Verdict {
  return LAYOUT_CHANGES[change];
}
