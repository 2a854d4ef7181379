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
  type TypeInTable,
} from './layout.ts';

/**
 * Checks schema compatibility: returns every difference between two layouts of a method. The result
 * is empty if both layouts describe the same encoding.
 */
export function compareLayouts(
  first: MethodSchema,
  second: MethodSchema,
  options: ComparisonOptions = {},
): readonly LayoutDifference[] {
  return new Comparison(first.types, second.types, options).compareMethods(first, second);
}

/** Options that only the code generator passes. */
interface ComparisonOptions {
  /**
   * Compares two self-describing types. A running program skips them, because comparing them takes
   * unbounded time, and their values can be rejected but never misread.
   */
  readonly compareDescribed?: (first: TypeInTable, second: TypeInTable) => LayoutChange | undefined;
}

interface MessagePosition {
  readonly path: string;
  readonly type: string | undefined;
  /** The length of the prefix of `path` that leads to the enclosing type. */
  readonly typePathLength?: number;
}

class Comparison {
  readonly #firstTypes: LayoutTypes;
  readonly #secondTypes: LayoutTypes;
  readonly #differences: LayoutDifference[] = [];
  /**
   * The pairs of references that have been or are being compared. This stops the recursion for
   * types that contain themselves.
   */
  readonly #visitedPairs = new Set<string>();
  readonly #options: ComparisonOptions;
  #stepCount = 0;
  #isTooLarge = false;

  constructor(firstTypes: LayoutTypes, secondTypes: LayoutTypes, options: ComparisonOptions) {
    this.#options = options;
    this.#firstTypes = firstTypes;
    this.#secondTypes = secondTypes;
  }

  compareMethods(first: MethodSchema, second: MethodSchema): readonly LayoutDifference[] {
    if (first.kind !== second.kind) {
      this.#reportDifference(
        'kindChanged',
        { path: '', type: undefined },
        { subject: 'the call kind', first: first.kind, second: second.kind },
      );
      return this.#differences;
    }
    this.#compareTypes(first.request, second.request, { path: 'request', type: undefined });
    this.#compareResponses(first.response, second.response);
    this.#compareErrors(first.error, second.error);
    return this.#differences;
  }

  /**
   * Compares the response types. A `void` response is equivalent to an object without fields,
   * because both are encoded as zero bytes.
   */
  #compareResponses(first: LayoutType | undefined, second: LayoutType | undefined): void {
    const place: MessagePosition = { path: 'response', type: undefined };
    if (first && second) return this.#compareTypes(first, second, place);
    if (!first && !second) return;
    const presentType = first
      ? resolveReference(first, this.#firstTypes)
      : second && resolveReference(second, this.#secondTypes);
    if (presentType?.kind === 'struct') return this.#compareTypes(first ?? EMPTY_STRUCT, second ?? EMPTY_STRUCT, place);
    const differenceTexts = {
      subject: 'the answer',
      first: first ? layoutText(first) : 'void',
      second: second ? layoutText(second) : 'void',
    };
    this.#reportDifference(first ? 'answerRemoved' : 'answerAdded', place, differenceTexts);
  }

  /**
   * Compares the error types. One side may have no error type, because error details that cannot be
   * decoded are passed to the application as bytes.
   */
  #compareErrors(first: LayoutType | undefined, second: LayoutType | undefined): void {
    const place: MessagePosition = { path: 'error', type: undefined };
    if (first && second) return this.#compareTypes(first, second, place);
    const subject = 'the error type';
    if (first) this.#reportDifference('errorRemoved', place, { subject, first: layoutText(first), second: '' });
    if (second) this.#reportDifference('errorAdded', place, { subject, first: '', second: layoutText(second) });
  }

  #compareTypes(first: LayoutType, second: LayoutType, place: MessagePosition): void {
    if (++this.#stepCount > MAX_COMPARISON_STEPS) return this.#reportTooLarge(place);
    if (first.kind === 'reference' || second.kind === 'reference') {
      const key = `${layoutText(first)} ${layoutText(second)}`;
      this.#stepCount += key.length / CHARACTERS_PER_STEP;
      if (this.#visitedPairs.has(key)) return;
      this.#visitedPairs.add(key);
      // Count the size of the referenced type as work too, because a peer can refer to one large
      // type under many names.
      this.#stepCount += layoutText(resolveReference(second, this.#secondTypes) ?? second).length / CHARACTERS_PER_STEP;
      const typeName = second.kind === 'reference' ? second.name : first.kind === 'reference' ? first.name : undefined;
      return this.#compareResolved(first, second, {
        path: place.path,
        type: typeName,
        typePathLength: place.path.length,
      });
    }
    this.#compareResolved(first, second, place);
  }

  #compareResolved(first: LayoutType, second: LayoutType, place: MessagePosition): void {
    const firstResolved = resolveReference(first, this.#firstTypes);
    const secondResolved = resolveReference(second, this.#secondTypes);
    if (firstResolved?.kind === 'scalar' && secondResolved?.kind === 'scalar')
      return this.#compareScalars(firstResolved.name, secondResolved.name, place);
    if (firstResolved?.kind === 'literals' && secondResolved?.kind === 'literals') {
      return this.#compareIndexedLists(
        firstResolved.values.map(layoutLiteralText),
        secondResolved.values.map(layoutLiteralText),
        {
          place,
          what: 'literal',
        },
      );
    }
    if (firstResolved?.kind === 'struct' && secondResolved?.kind === 'struct')
      return this.#compareStructs(firstResolved.fields, secondResolved.fields, place);
    if (firstResolved?.kind === 'union' && secondResolved?.kind === 'union')
      return this.#compareUnions(firstResolved, secondResolved, place);
    if (isDescribed(firstResolved) && isDescribed(secondResolved))
      return this.#compareSelfDescribing(first, second, place);
    if (
      firstResolved?.kind === 'composite' &&
      secondResolved?.kind === 'composite' &&
      firstResolved.name === secondResolved.name
    ) {
      return this.#compareComposites(firstResolved, secondResolved, place);
    }
    if (firstResolved && secondResolved && isSkipped(firstResolved, secondResolved)) return;
    this.#reportTypeChange(first, second, place);
  }

  #compareScalars(first: string, second: string, place: MessagePosition): void {
    if (first === second) return;
    const integerFamily = INTEGER_FAMILIES.find((names) => names.includes(first) && names.includes(second));
    const change =
      integerFamily === undefined
        ? 'typeChanged'
        : integerFamily.indexOf(first) < integerFamily.indexOf(second)
          ? 'widened'
          : 'narrowed';
    this.#reportDifference(change, place, { subject: place.path, first, second });
  }

  #compareSelfDescribing(first: LayoutType, second: LayoutType, place: MessagePosition): void {
    const change = this.#options.compareDescribed?.(
      { type: first, types: this.#firstTypes },
      { type: second, types: this.#secondTypes },
    );
    if (change !== undefined) this.#reportDifference(change, place, { subject: place.path, first: '', second: '' });
  }

  #compareStructs(first: readonly LayoutField[], second: readonly LayoutField[], place: MessagePosition): void {
    compareFields(first, second, {
      both: (one, other) => this.#compareTypes(one.type, other.type, { ...place, path: `${place.path}.${one.name}` }),
      differs: (change, one, other) => {
        const name = one?.name ?? other?.name ?? '';
        const differenceTexts = {
          subject: name,
          first: one ? fieldText(one) : '',
          second: other ? fieldText(other) : '',
          types: [one?.type, other?.type] as const,
        };
        this.#reportDifference(change, { ...place, path: `${place.path}.${name}` }, differenceTexts);
      },
    });
  }

  #compareUnions(first: LayoutUnion, second: LayoutUnion, place: MessagePosition): void {
    if (first.discriminant !== second.discriminant) {
      const differenceTexts = { subject: first.discriminant, first: first.discriminant, second: second.discriminant };
      return this.#reportDifference('discriminantChanged', place, differenceTexts);
    }
    const tagTextsOf = (union: LayoutUnion): string[] => union.variants.map(({ tag }) => layoutLiteralText(tag));
    this.#compareIndexedLists(tagTextsOf(first), tagTextsOf(second), { place, what: 'variant' });
    first.variants.forEach((variant, index) => {
      const secondVariant = second.variants[index];
      if (secondVariant?.tag !== variant.tag) return;
      this.#compareStructs(variant.fields, secondVariant.fields, {
        ...place,
        path: `${place.path}(${String(variant.tag)})`,
      });
    });
  }

  #compareComposites(first: LayoutComposite, second: LayoutComposite, place: MessagePosition): void {
    if (first.name === 'choice') this.#compareChoices(first, second, place);
    else if (first.parts.length !== second.parts.length) this.#reportTypeChange(first, second, place);
    else this.#comparePartsByIndex(first, second, place);
  }

  #compareChoices(first: LayoutComposite, second: LayoutComposite, place: MessagePosition): void {
    const addedParts = second.parts.slice(first.parts.length);
    const removedParts = first.parts.slice(second.parts.length);
    for (const part of addedParts)
      this.#reportDifference('variantAdded', place, { subject: layoutText(part), first: '', second: layoutText(part) });
    for (const part of removedParts)
      this.#reportDifference('variantRemoved', place, {
        subject: layoutText(part),
        first: layoutText(part),
        second: '',
      });
    this.#comparePartsByIndex(first, second, place);
  }

  #comparePartsByIndex(first: LayoutComposite, second: LayoutComposite, place: MessagePosition): void {
    const pathSuffixes = PATH_SUFFIXES[first.name];
    first.parts.forEach((part, index) => {
      const secondPart = second.parts[index];
      if (secondPart)
        this.#compareTypes(part, secondPart, {
          ...place,
          path: `${place.path}${pathSuffixes?.[index] ?? `[${index}]`}`,
        });
    });
  }

  /**
   * Compares two lists of literals or variants, whose values are encoded as an index into the list.
   * The lists are compatible if one is a prefix of the other.
   */
  #compareIndexedLists(
    first: readonly string[],
    second: readonly string[],
    about: { readonly place: MessagePosition; readonly what: 'literal' | 'variant' },
  ): void {
    const { place, what } = about;
    const commonLength = Math.min(first.length, second.length);
    const firstMovedIndex = first.slice(0, commonLength).findIndex((value, index) => value !== second[index]);
    if (firstMovedIndex !== -1) {
      const [one = '', other = ''] = [first[firstMovedIndex], second[firstMovedIndex]];
      return this.#reportDifference(`${what}Moved`, place, { subject: one, first: one, second: other });
    }
    for (const value of second.slice(commonLength))
      this.#reportDifference(`${what}Added`, place, { subject: value, first: '', second: value });
    for (const value of first.slice(commonLength))
      this.#reportDifference(`${what}Removed`, place, { subject: value, first: value, second: '' });
  }

  #reportTypeChange(first: LayoutType, second: LayoutType, place: MessagePosition): void {
    const firstText = this.#describeType(first, this.#firstTypes);
    const secondText = this.#describeType(second, this.#secondTypes);
    const differenceTexts = { subject: place.path, first: firstText, second: secondText };
    this.#reportDifference('typeChanged', place, { ...differenceTexts, types: [first, second] });
  }

  /**
   * Describes a type for a message about a difference. Objects and unions are described only by
   * their kind, because their fields could fill pages and their names may be just numbers. A
   * reference inside another type is not expanded either, because a peer could send a type that
   * contains itself, or that doubles in size with each reference.
   */
  #describeType(type: LayoutType, types: LayoutTypes, isPart = false): string {
    const resolvedType = resolveReference(type, types);
    if (resolvedType === undefined) return 'unknown';
    if (resolvedType.kind === 'struct') return 'an object';
    if (resolvedType.kind === 'union') return 'a union of objects';
    if (isDescribed(resolvedType)) return 'a self-describing value';
    if (isPart && type.kind === 'reference')
      return resolvedType.kind === 'literals' ? 'literals' : resolvedType.name.slice(0, MAX_SHOWN_NAME);
    if (resolvedType.kind !== 'composite') return layoutText(resolvedType);
    return `${resolvedType.name}(${resolvedType.parts.map((part) => this.#describeType(part, types, true)).join(', ')})`;
  }

  #reportTooLarge(place: MessagePosition): void {
    if (this.#isTooLarge) return;
    this.#isTooLarge = true;
    this.#reportDifference('tooLarge', place, { subject: 'the definition', first: '', second: '' });
  }

  #reportDifference(
    change: LayoutChange,
    place: MessagePosition,
    texts: Pick<LayoutDifference, 'subject' | 'first' | 'second' | 'types'>,
  ): void {
    const { path, type, typePathLength = 0 } = place;
    const pathWithinType = path.slice(typePathLength).replace(/^\./u, '');
    this.#stepCount++;
    this.#differences.push({ change, path, type, within: pathWithinType, ...texts });
  }
}

/**
 * Whether one type is the placeholder for an object in a removed field, and the other is any kind
 * of object. The two are compatible, because the receiver skips such an object by its length.
 */
function isSkipped(first: LayoutType, second: LayoutType): boolean {
  const isObject = (type: LayoutType): boolean => type.kind === 'struct' || type.kind === 'union' || isDescribed(type);
  const isAnyObject = (type: LayoutType): boolean => type.kind === 'scalar' && type.name === ANY_OBJECT;
  return (isAnyObject(first) && isObject(second)) || (isAnyObject(second) && isObject(first));
}

function fieldText(field: LayoutField): string {
  return `${field.name}${field.optional ? '?' : ''}`;
}

const EMPTY_STRUCT: LayoutType = { kind: 'struct', fields: [] };

/** Integers with the same encoding, from the narrowest to the widest. */
const INTEGER_FAMILIES: readonly (readonly string[])[] = [
  ['int8', 'int16', 'int32'],
  ['uint8', 'uint16', 'uint32'],
];

/**
 * The text that is appended to a path for each part of a composite type, such as `[]` for the items
 * of a list.
 */
const PATH_SUFFIXES: Readonly<Record<string, readonly string[]>> = {
  list: ['[]'],
  set: ['[]'],
  record: ['[]'],
  map: ['[key]', '[]'],
  nullable: [''],
  undefinable: [''],
  optional: [''],
  rest: ['[]'],
};

/**
 * The most work that one comparison may do, so that a layout from a peer cannot keep this process
 * busy. It is enough for about 40,000 fields.
 */
const MAX_COMPARISON_STEPS = 80_000;
const CHARACTERS_PER_STEP = 32;
const MAX_SHOWN_NAME = 20;

/** Receives the result of {@link compareFields}. */
interface FieldReport {
  /** Called for a field that both sides have, so that its two types can be compared. */
  both(first: LayoutField, second: LayoutField): void;
  differs(change: LayoutChange, first: LayoutField | undefined, second: LayoutField | undefined): void;
}

/**
 * Compares the fields of two versions of an object. Required fields are encoded one after another
 * without tags, so both sides must have the same required fields in the same order. Each optional
 * field has a presence bit, so one side may have additional optional fields, as long as the common
 * ones use the same bits.
 */
function compareFields(first: readonly LayoutField[], second: readonly LayoutField[], report: FieldReport): void {
  const fieldLists = { first: new FieldList(first), second: new FieldList(second) };
  compareRequiredFields(fieldLists, report);
  compareOptionalFields(fieldLists, report);
}

class FieldList {
  readonly required: readonly LayoutField[];
  /**
   * The optional fields in the order of their presence bits, including removed fields whose bits
   * stay reserved.
   */
  readonly optionalSlots: readonly LayoutField[];
  readonly requiredNames: ReadonlyMap<string, LayoutField>;
  readonly optionalNames: ReadonlyMap<string, LayoutField>;

  constructor(fields: readonly LayoutField[]) {
    this.required = fields.filter((field) => !field.optional);
    this.optionalSlots = fields.filter((field) => field.optional);
    this.requiredNames = new Map(this.required.map((field) => [field.name, field]));
    this.optionalNames = new Map(
      this.optionalSlots.filter((field) => !field.isReserved).map((field) => [field.name, field]),
    );
  }
}

interface FieldListPair {
  readonly first: FieldList;
  readonly second: FieldList;
}

function compareRequiredFields({ first, second }: FieldListPair, report: FieldReport): void {
  const fieldRenames = renamedFields({ first, second });
  let hasSameNames = true;
  for (const field of first.required) {
    const secondField = second.requiredNames.get(field.name);
    if (secondField) {
      report.both(field, secondField);
      continue;
    }
    hasSameNames = false;
    const optionalField = second.optionalNames.get(field.name);
    const renamedField = fieldRenames.get(field);
    if (optionalField) report.differs('becameOptional', field, optionalField);
    else if (renamedField) report.differs('renamed', field, renamedField);
    else report.differs('requiredRemoved', field, undefined);
  }
  const renameTargets = new Set(fieldRenames.values());
  for (const field of second.required) {
    if (first.requiredNames.has(field.name) || renameTargets.has(field)) continue;
    hasSameNames = false;
    const optionalField = first.optionalNames.get(field.name);
    if (optionalField) report.differs('becameRequired', optionalField, field);
    else report.differs('requiredAdded', undefined, field);
  }
  if (!hasSameNames) return;
  const firstMovedIndex = first.required.findIndex((field, index) => field.name !== second.required[index]?.name);
  if (firstMovedIndex !== -1)
    report.differs('requiredMoved', first.required[firstMovedIndex], second.required[firstMovedIndex]);
}

/**
 * Finds the required fields that were renamed. A field counts as renamed if, at the same position,
 * each side has a name that the other side does not have at all.
 */
function renamedFields({ first, second }: FieldListPair): ReadonlyMap<LayoutField, LayoutField> {
  const fieldRenames = new Map<LayoutField, LayoutField>();
  if (first.required.length !== second.required.length) return fieldRenames;
  first.required.forEach((field, index) => {
    const secondField = second.required[index] as LayoutField;
    const isGone = !second.requiredNames.has(field.name) && !second.optionalNames.has(field.name);
    const isNew = !first.requiredNames.has(secondField.name) && !first.optionalNames.has(secondField.name);
    if (isGone && isNew) fieldRenames.set(field, secondField);
  });
  return fieldRenames;
}

function compareOptionalFields({ first, second }: FieldListPair, report: FieldReport): void {
  const commonLength = Math.min(first.optionalSlots.length, second.optionalSlots.length);
  for (let slotIndex = 0; slotIndex < commonLength; slotIndex++) {
    const firstField = first.optionalSlots[slotIndex] as LayoutField;
    const secondField = second.optionalSlots[slotIndex] as LayoutField;
    if (firstField.name !== secondField.name) {
      // Stop at the first mismatch, because all later fields are displaced too. If the cause is a
      // field that became required or optional, `compareRequiredFields` has already reported it.
      if (!isRequiredIn(second, firstField) && !isRequiredIn(first, secondField))
        report.differs('optionalMoved', firstField, secondField);
      return;
    }
    if (!firstField.isReserved && secondField.isReserved) report.differs('optionalRemoved', firstField, secondField);
    if (firstField.isReserved && !secondField.isReserved) report.differs('optionalRestored', firstField, secondField);
    report.both(firstField, secondField);
  }
  for (const field of first.optionalSlots.slice(commonLength)) {
    if (!second.requiredNames.has(field.name)) report.differs('optionalRemoved', field, undefined);
  }
  for (const field of second.optionalSlots.slice(commonLength)) {
    if (!field.isReserved && !first.requiredNames.has(field.name)) report.differs('optionalAdded', undefined, field);
  }
}

/**
 * Whether `field`, which is optional in one layout, is required in the `other` layout.
 *
 * Returns false for a removed field, which remains in the layout only to reserve its presence bit.
 * A required field with the same name is then a separate field, which both layouts may have.
 */
function isRequiredIn(other: FieldList, field: LayoutField): boolean {
  return !field.isReserved && other.requiredNames.has(field.name);
}

/** A difference between two layouts of a method. */
export interface LayoutDifference {
  readonly change: LayoutChange;
  /** The path from the message, for example `request.options.limit` or `response[].owner`. */
  readonly path: string;
  /** The name of the enclosing object or union, if it has a name in either layout. */
  readonly type: string | undefined;
  /**
   * The path relative to the enclosing `type`, for example `limit`. It is empty if that type itself
   * differs, and equal to `path` if there is no enclosing type.
   */
  readonly within: string;
  /** The field, literal or member that differs. */
  readonly subject: string;
  /**
   * What each of the two layouts has at this position, as text. Empty if a layout has nothing
   * there.
   */
  readonly first: string;
  readonly second: string;
  /** The type that each layout has at this position, if a field or a whole type differs. */
  readonly types?: readonly [first: LayoutType | undefined, second: LayoutType | undefined];
}

/** The kinds of difference between two layouts. */
export type LayoutChange = keyof typeof LAYOUT_CHANGES;

/**
 * The result of a compatibility check: what a change means for an old and a new program that call
 * each other.
 *
 * - `compatible`: the programs understand each other in both directions.
 * - `partly`: a call fails only if it carries a value that the other side does not know. This
 *   results from removing something that other programs may still use.
 * - `breaking`: the programs cannot decode each other's messages, so calls are refused.
 */
export type Verdict = 'compatible' | 'partly' | 'breaking';

/**
 * The compatibility of each kind of change. A change leads from the first layout (the old one, or
 * the client's) to the second (the new one, or the server's).
 */
export const LAYOUT_CHANGES = {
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
} as const;

export function verdictOf({ change }: LayoutDifference): Verdict {
  return LAYOUT_CHANGES[change];
}
