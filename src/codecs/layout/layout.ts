/**
 * A *layout* is the schema of a type on the wire. A client and a server compare their layouts when
 * their service definitions differ, and lock files store layouts to detect breaking changes.
 *
 * This folder contains the data model of layouts, their printer and parser, their encoding, and
 * their comparison. It does not encode values, and does not depend on the TypeScript compiler.
 */
export type LayoutType =
  | { readonly kind: 'scalar'; readonly name: string }
  /** One of a few values, sent as its index. */
  | { readonly kind: 'literals'; readonly values: readonly LayoutLiteral[] }
  | LayoutComposite
  | LayoutStruct
  | LayoutUnion
  /** A type in {@link LayoutTypes}, by name. */
  | { readonly kind: 'reference'; readonly name: string };

/**
 * A type that is built from other types. `name` is `list`, `set`, `map`, `record`, `tuple`,
 * `nullable`, `undefinable`, `choice`, or one of the self-describing types of {@link isDescribed}.
 * Within a tuple, it can also be `optional` or `rest`.
 */
export interface LayoutComposite {
  readonly kind: 'composite';
  readonly name: string;
  readonly parts: readonly LayoutType[];
}

/**
 * Whether a type has no compact encoding, so that its values are sent in the self-describing
 * format. There are two such types. `anyOf(A,B)` is a union whose members can be told apart only by
 * their content. `open({id:string},V)` is an object whose undeclared properties have the type `V`.
 * Like objects, these values have a length prefix.
 */
export function isDescribed(
  type: LayoutType | undefined,
): type is LayoutComposite & { readonly name: 'anyOf' | 'open' } {
  return type?.kind === 'composite' && (type.name === 'anyOf' || type.name === 'open');
}

/** An object: its required fields, then its optional ones, each in wire order. */
export interface LayoutStruct {
  readonly kind: 'struct';
  readonly fields: readonly LayoutField[];
}

/** A discriminated union of objects. The index of the variant is sent. */
export interface LayoutUnion {
  readonly kind: 'union';
  readonly discriminant: string;
  readonly variants: readonly LayoutVariant[];
}

export interface LayoutField {
  readonly name: string;
  readonly type: LayoutType;
  readonly optional: boolean;
  /**
   * True for an optional field that was removed from the definition. Its presence bit stays
   * reserved, and a value that an older program sends for it is skipped.
   */
  readonly isReserved: boolean;
}

export interface LayoutVariant {
  readonly tag: LayoutLiteral;
  readonly fields: readonly LayoutField[];
}

/**
 * The scalar type that replaces an object type in a removed field. Its fields need not be known,
 * because the decoder skips the object by its length prefix.
 */
export const ANY_OBJECT = 'object';

/** The value of a literal type. */
export type LayoutLiteral = string | number | boolean | bigint;

/** The table of named types in which references are looked up. */
export type LayoutTypes = ReadonlyMap<string, LayoutType>;

/** A type, together with the table in which its references are looked up. */
export interface TypeInTable {
  readonly type: LayoutType;
  readonly types: LayoutTypes;
}

/** Everything that two programs must agree on for a method, except its name. */
export interface MethodSchema {
  readonly kind: string;
  /** The parameters as one object, or an item of the client's stream. */
  readonly request: LayoutType;
  /** `undefined` for a response without a value. */
  readonly response: LayoutType | undefined;
  readonly error: LayoutType | undefined;
  readonly types: LayoutTypes;
}

/** Follows references to their type; `undefined` when there is none. */
export function resolveReference(type: LayoutType, types: LayoutTypes): ResolvedType | undefined {
  let currentType: LayoutType | undefined = type;
  for (let steps = 0; currentType?.kind === 'reference'; steps++)
    currentType = steps < MAX_REFERENCE_CHAIN ? types.get(currentType.name) : undefined;
  return currentType;
}

/**
 * Returns a copy of a type in which `rename` has been applied to every reference. The references
 * are visited in the order in which they appear in the type's text.
 */
export function renameReferences(type: LayoutType, rename: (name: string) => string): LayoutType {
  const renameInFields = (fields: readonly LayoutField[]): readonly LayoutField[] =>
    fields.map((field) => ({ ...field, type: renameReferences(field.type, rename) }));
  switch (type.kind) {
    case 'reference':
      return { kind: 'reference', name: rename(type.name) };
    case 'composite':
      return { ...type, parts: type.parts.map((part) => renameReferences(part, rename)) };
    case 'struct':
      return { kind: 'struct', fields: renameInFields(type.fields) };
    case 'union':
      return { ...type, variants: type.variants.map(({ tag, fields }) => ({ tag, fields: renameInFields(fields) })) };
    default:
      return type;
  }
}

/**
 * The longest chain of references that is followed. One step is usually enough, because references
 * point to objects and unions. The limit makes a cycle of references resolve to `undefined`.
 */
const MAX_REFERENCE_CHAIN = 8;

/**
 * Writes a type as text. Equal types have equal texts. {@link readLayoutType} reads it back.
 *
 *     string   list(bytes)   "low"|"high"   {id:string,note?:string,-gone?:number}   <kind:"a"{x:number}|"b"{}>   #User
 */
export function layoutText(type: LayoutType, style: LayoutStyle = 'compact'): string {
  const comma = style === 'compact' ? ',' : ', ';
  const unionSeparator = style === 'compact' ? '|' : ' | ';
  switch (type.kind) {
    case 'scalar':
      return type.name;
    case 'literals':
      return type.values.map((value) => literalText(value, style)).join(unionSeparator);
    case 'composite':
      return `${type.name}(${type.parts.map((part) => layoutText(part, style)).join(comma)})`;
    case 'struct':
      return fieldsText(type.fields, style);
    case 'union': {
      const variantTexts = type.variants.map(
        ({ tag, fields }) => `${literalText(tag, style)}${fieldsText(fields, style)}`,
      );
      return `<${nameText(type.discriminant)}:${variantTexts.join(unionSeparator)}>`;
    }
    case 'reference':
      return `#${SHAPE_INDEX_PATTERN.test(type.name) ? type.name : nameText(type.name)}`;
  }
}

/**
 * The formatting of layout text. `compact` is for the wire and for generated code, and `readable`
 * is for people. Both parse to the same type.
 */
export type LayoutStyle = 'compact' | 'readable';

/** Writes a field as text. */
export function layoutFieldText(field: LayoutField, style: LayoutStyle = 'compact'): string {
  const colon = style === 'compact' ? ':' : ': ';
  return `${field.isReserved ? '-' : ''}${nameText(field.name)}${field.optional ? '?' : ''}${colon}${layoutText(field.type, style)}`;
}

/** Writes a literal as in TypeScript. */
export function layoutLiteralText(value: LayoutLiteral): string {
  if (typeof value === 'string') return JSON.stringify(value);
  if (typeof value === 'bigint') return `${value}n`;
  return Object.is(value, -0) ? '-0' : String(value);
}

function fieldsText(fields: readonly LayoutField[], style: LayoutStyle): string {
  return `{${fields.map((field) => layoutFieldText(field, style)).join(style === 'compact' ? ',' : ', ')}}`;
}

function literalText(value: LayoutLiteral, style: LayoutStyle): string {
  return style === 'readable' && typeof value === 'string' && UNESCAPED_TEXT.test(value)
    ? `'${value}'`
    : layoutLiteralText(value);
}

function nameText(name: string): string {
  return LAYOUT_NAME_PATTERN.test(name) ? name : JSON.stringify(name);
}

/** Text that needs no escapes within single quotes. */
const UNESCAPED_TEXT = /^[^'"\\\p{C}]*$/u;

/**
 * Matches a numeric reference, which needs no quotes. Layouts that are sent between programs refer
 * to types by number instead of by name.
 */
const SHAPE_INDEX_PATTERN = /^\d+$/u;

const LAYOUT_NAME_PATTERN = /^[A-Za-z_$][\w$]*$/u;

/**
 * Thrown when a text is not a valid layout. Such a text can come from a peer, or from a file that
 * was edited by hand.
 */
export class LayoutSyntaxError extends Error {
  override readonly name = 'LayoutSyntaxError';
}

/** Reads a type from its text, ignoring spaces. @throws LayoutSyntaxError */
export function readLayoutType(text: string): LayoutType {
  const reader = new LayoutReader(text);
  const type = reader.type(0);
  reader.end();
  return type;
}

/** Reads a field from its text. @throws LayoutSyntaxError */
export function readLayoutField(text: string): LayoutField {
  const reader = new LayoutReader(text);
  const field = reader.field(0);
  reader.end();
  return field;
}

class LayoutReader {
  readonly #sourceText: string;
  #position = 0;

  constructor(text: string) {
    this.#sourceText = text;
  }

  type(depth: number): LayoutType {
    if (depth > MAX_LAYOUT_DEPTH) this.#fail(`no more than ${MAX_LAYOUT_DEPTH} levels`);
    if (this.#consume('#')) return { kind: 'reference', name: this.#match(/\d+/uy)?.[0] ?? this.#readName() };
    if (this.#consume('{')) return { kind: 'struct', fields: this.#readFields(depth) };
    if (this.#consume('<')) return this.#readUnion(depth);
    const literal = this.#readLiteral();
    if (literal !== undefined) {
      const literalValues = [literal];
      while (this.#consume('|')) literalValues.push(this.#readLiteral() ?? this.#fail('a literal'));
      return { kind: 'literals', values: literalValues };
    }
    const name = this.#match(NAME_PATTERN)?.[0] ?? this.#fail('a type');
    if (!this.#consume('(')) return { kind: 'scalar', name };
    const parts: LayoutType[] = [];
    if (!this.#consume(')')) {
      do parts.push(this.type(depth + 1));
      while (this.#consume(','));
      this.#expect(')');
    }
    return { kind: 'composite', name, parts };
  }

  field(depth: number): LayoutField {
    const isReserved = this.#consume('-');
    const name = this.#readName();
    const optional = this.#consume('?');
    this.#expect(':');
    return { name, type: this.type(depth + 1), optional, isReserved };
  }

  end(): void {
    this.#skipSpaces();
    if (this.#position < this.#sourceText.length) this.#fail('the end');
  }

  #readFields(depth: number): LayoutField[] {
    const fields: LayoutField[] = [];
    if (this.#consume('}')) return fields;
    do fields.push(this.field(depth));
    while (this.#consume(','));
    this.#expect('}');
    return fields;
  }

  #readUnion(depth: number): LayoutType {
    const discriminant = this.#readName();
    this.#expect(':');
    const variants: LayoutVariant[] = [];
    do {
      const tag = this.#readLiteral() ?? this.#fail('a literal');
      this.#expect('{');
      variants.push({ tag, fields: this.#readFields(depth) });
    } while (this.#consume('|'));
    this.#expect('>');
    return { kind: 'union', discriminant, variants };
  }

  #readLiteral(): LayoutLiteral | undefined {
    const quotedString = this.#match(STRING_PATTERN)?.[0];
    if (quotedString !== undefined) return this.#unquote(quotedString);
    const numberMatch = this.#match(NUMBER_PATTERN);
    if (numberMatch && numberMatch[0].length > MAX_NUMBER_LENGTH)
      this.#fail(`a number of at most ${MAX_NUMBER_LENGTH} characters`);
    if (numberMatch) return numberMatch[1] === 'n' ? BigInt(numberMatch[0].slice(0, -1)) : Number(numberMatch[0]);
    const booleanText = this.#match(BOOLEAN_PATTERN)?.[0];
    return booleanText === undefined ? undefined : booleanText === 'true';
  }

  #readName(): string {
    const quotedName = this.#match(STRING_PATTERN)?.[0];
    return quotedName === undefined
      ? (this.#match(NAME_PATTERN)?.[0] ?? this.#fail('a name'))
      : this.#unquote(quotedName);
  }

  #unquote(text: string): string {
    if (text.startsWith("'")) return text.slice(1, -1);
    try {
      return JSON.parse(text) as string;
    } catch {
      // The text has an invalid escape.
      return this.#fail('a text in quotes');
    }
  }

  #consume(character: string): boolean {
    this.#skipSpaces();
    if (this.#sourceText[this.#position] !== character) return false;
    this.#position++;
    return true;
  }

  #expect(character: string): void {
    if (!this.#consume(character)) this.#fail(`'${character}'`);
  }

  #match(pattern: RegExp): RegExpExecArray | undefined {
    this.#skipSpaces();
    pattern.lastIndex = this.#position;
    const match = pattern.exec(this.#sourceText) ?? undefined;
    if (match) this.#position += match[0].length;
    return match;
  }

  #skipSpaces(): void {
    while (this.#sourceText[this.#position] === ' ') this.#position++;
  }

  #fail(expected: string): never {
    const upcomingText = this.#sourceText.slice(this.#position, this.#position + 20);
    throw new LayoutSyntaxError(
      `expected ${expected} at character ${this.#position + 1}, found ${JSON.stringify(upcomingText)}`,
    );
  }
}

/**
 * The deepest nesting that the layout parser accepts. It is far more than any service definition
 * needs, and far less than would overflow the stack.
 */
export const MAX_LAYOUT_DEPTH = 200;

/**
 * The longest numeric literal in a layout, which is enough for 256 bits. The length is limited
 * because converting a bigint to a string takes quadratic time, and every byte of a message can
 * stand for one literal.
 */
const MAX_NUMBER_LENGTH = 100;

const NAME_PATTERN = /[A-Za-z_$][\w$]*/uy;
/** Matches a JSON string, or a string in single quotes that has no escapes. */
const STRING_PATTERN = /"(?:[^"\\]|\\.)*"|'[^'"\\\p{C}]*'/uy;
const NUMBER_PATTERN = /-?\d+(?:(n)\b|(?:\.\d+)?(?:e[+-]?\d+)?)/uy;
const BOOLEAN_PATTERN = /(?:true|false)\b/uy;

/** A layout type after its references have been resolved. */
export type ResolvedType = Exclude<LayoutType, { readonly kind: 'reference' }>;
