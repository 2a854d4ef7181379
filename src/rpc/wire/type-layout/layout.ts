/**
 * Describes a type on the wire. Two programs compare these descriptions when their definitions
 * differ, and lock files store them.
 *
 * The folder holds the description, its text form in both directions, and the comparison. It knows
 * neither bytes nor TypeScript.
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
 * A type made of others: `list`, `set`, `map`, `record`, `tuple`, `nullable`, `undefinable`,
 * `choice`, within a tuple `optional` and `rest`, and those of {@link isDescribed}.
 */
export interface LayoutComposite {
  readonly kind: 'composite';
  readonly name: string;
  readonly parts: readonly LayoutType[];
}

/**
 * Whether values of a type describe themselves on the wire, because it has no compact layout:
 * `anyOf(A,B)`, a union whose members only their content tells apart, and `open({id:string},V)`, an
 * object whose other properties have the type `V`. As objects do, they begin with their length.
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
   * An optional field that was removed: its bit stays reserved, and what old programs send there is
   * skipped.
   */
  readonly isReserved: boolean;
}

export interface LayoutVariant {
  readonly tag: LayoutLiteral;
  readonly fields: readonly LayoutField[];
}

/** The scalar for any object in a removed field: it is skipped by its length. */
export const ANY_OBJECT = 'object';

/** The value of a literal type. */
export type LayoutLiteral = string | number | boolean | bigint;

/** The types that references refer to. */
export type LayoutTypes = ReadonlyMap<string, LayoutType>;

/** Everything that two programs must agree on for a method, except its name. */
export interface MethodSchema {
  /** One of the four call kinds. */
  readonly kind: string;
  /** The parameters as one object, or an item of the client's stream. */
  readonly request: LayoutType;
  /** `undefined` for a response without a value. */
  readonly response: LayoutType | undefined;
  /** The service's own error type, if it has one. */
  readonly error: LayoutType | undefined;
  readonly types: LayoutTypes;
}

/** Follows references to their type; `undefined` when there is none. */
export function resolveReference(
  type: LayoutType,
  types: LayoutTypes,
): Exclude<LayoutType, { kind: 'reference' }> | undefined {
  let current: LayoutType | undefined = type;
  for (let steps = 0; current?.kind === 'reference'; steps++)
    current = steps < MAX_STEPS ? types.get(current.name) : undefined;
  return current;
}

/**
 * A copy of the type whose references have other names. `rename` is called in the order of the
 * type's text.
 */
export function renameReferences(type: LayoutType, rename: (name: string) => string): LayoutType {
  const renameIn = (fields: readonly LayoutField[]): readonly LayoutField[] =>
    fields.map((field) => ({ ...field, type: renameReferences(field.type, rename) }));
  switch (type.kind) {
    case 'reference':
      return { kind: 'reference', name: rename(type.name) };
    case 'composite':
      return { ...type, parts: type.parts.map((part) => renameReferences(part, rename)) };
    case 'struct':
      return { kind: 'struct', fields: renameIn(type.fields) };
    case 'union':
      return { ...type, variants: type.variants.map(({ tag, fields }) => ({ tag, fields: renameIn(fields) })) };
    default:
      return type;
  }
}

/**
 * Usually one step is enough, because references refer to objects and unions. A circle of
 * references has no type.
 */
const MAX_STEPS = 8;

/**
 * Writes a type as text. Equal types have equal texts. {@link readLayoutType} reads it back.
 *
 *     string   list(bytes)   "low"|"high"   {id:string,note?:string,-gone?:number}   <kind:"a"{x:number}|"b"{}>   #User
 */
export function layoutText(type: LayoutType, style: LayoutStyle = 'compact'): string {
  const comma = style === 'compact' ? ',' : ', ';
  const bar = style === 'compact' ? '|' : ' | ';
  switch (type.kind) {
    case 'scalar':
      return type.name;
    case 'literals':
      return type.values.map((value) => literalText(value, style)).join(bar);
    case 'composite':
      return `${type.name}(${type.parts.map((part) => layoutText(part, style)).join(comma)})`;
    case 'struct':
      return fieldsText(type.fields, style);
    case 'union': {
      const variants = type.variants.map(({ tag, fields }) => `${literalText(tag, style)}${fieldsText(fields, style)}`);
      return `<${nameText(type.discriminant)}:${variants.join(bar)}>`;
    }
    case 'reference':
      return `#${REFERENCE.test(type.name) ? type.name : nameText(type.name)}`;
  }
}

/** `compact` is for the wire and generated code, `readable` for people. Both mean the same. */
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
  return style === 'readable' && typeof value === 'string' && PLAIN.test(value)
    ? `'${value}'`
    : layoutLiteralText(value);
}

function nameText(name: string): string {
  return LAYOUT_NAME.test(name) ? name : JSON.stringify(name);
}

/** Text that needs no escapes within single quotes. */
const PLAIN = /^[^'"\\\p{C}]*$/u;

/** In messages between programs, types are numbered. */
const REFERENCE = /^\d+$/u;

/** Names that need no quotes. */
const LAYOUT_NAME = /^[A-Za-z_$][\w$]*$/u;

/**
 * A text does not describe a type. It comes from a peer, or from a file that was edited by hand.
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
  readonly #text: string;
  #position = 0;

  constructor(text: string) {
    this.#text = text;
  }

  type(depth: number): LayoutType {
    if (depth > MAX_LAYOUT_DEPTH) this.#fail(`no more than ${MAX_LAYOUT_DEPTH} levels`);
    if (this.#takes('#')) return { kind: 'reference', name: this.#nameOrNumber() };
    if (this.#takes('{')) return { kind: 'struct', fields: this.#fields(depth) };
    if (this.#takes('<')) return this.#union(depth);
    const literal = this.#literal();
    if (literal !== undefined) {
      const values = [literal];
      while (this.#takes('|')) values.push(this.#literal() ?? this.#fail('a literal'));
      return { kind: 'literals', values };
    }
    const name = this.#match(NAME)?.[0] ?? this.#fail('a type');
    if (!this.#takes('(')) return { kind: 'scalar', name };
    const parts: LayoutType[] = [];
    if (!this.#takes(')')) {
      do parts.push(this.type(depth + 1));
      while (this.#takes(','));
      this.#expect(')');
    }
    return { kind: 'composite', name, parts };
  }

  field(depth: number): LayoutField {
    const isReserved = this.#takes('-');
    const name = this.#name();
    const optional = this.#takes('?');
    this.#expect(':');
    return { name, type: this.type(depth + 1), optional, isReserved };
  }

  end(): void {
    this.#skipSpaces();
    if (this.#position < this.#text.length) this.#fail('the end');
  }

  #fields(depth: number): LayoutField[] {
    const fields: LayoutField[] = [];
    if (this.#takes('}')) return fields;
    do fields.push(this.field(depth));
    while (this.#takes(','));
    this.#expect('}');
    return fields;
  }

  #union(depth: number): LayoutType {
    const discriminant = this.#name();
    this.#expect(':');
    const variants: LayoutVariant[] = [];
    do {
      const tag = this.#literal() ?? this.#fail('a literal');
      this.#expect('{');
      variants.push({ tag, fields: this.#fields(depth) });
    } while (this.#takes('|'));
    this.#expect('>');
    return { kind: 'union', discriminant, variants };
  }

  #literal(): LayoutLiteral | undefined {
    const text = this.#match(STRING)?.[0];
    if (text !== undefined) return this.#unquote(text);
    const number = this.#match(NUMBER);
    if (number && number[0].length > MAX_NUMBER_LENGTH)
      this.#fail(`a number of at most ${MAX_NUMBER_LENGTH} characters`);
    if (number) return number[1] === 'n' ? BigInt(number[0].slice(0, -1)) : Number(number[0]);
    const boolean = this.#match(BOOLEAN)?.[0];
    return boolean === undefined ? undefined : boolean === 'true';
  }

  #name(): string {
    const quoted = this.#match(STRING)?.[0];
    return quoted === undefined ? (this.#match(NAME)?.[0] ?? this.#fail('a name')) : this.#unquote(quoted);
  }

  #nameOrNumber(): string {
    return this.#match(/\d+/uy)?.[0] ?? this.#name();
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

  #takes(character: string): boolean {
    this.#skipSpaces();
    if (this.#text[this.#position] !== character) return false;
    this.#position++;
    return true;
  }

  #expect(character: string): void {
    if (!this.#takes(character)) this.#fail(`'${character}'`);
  }

  #match(pattern: RegExp): RegExpExecArray | undefined {
    this.#skipSpaces();
    pattern.lastIndex = this.#position;
    const match = pattern.exec(this.#text) ?? undefined;
    if (match) this.#position += match[0].length;
    return match;
  }

  #skipSpaces(): void {
    while (this.#text[this.#position] === ' ') this.#position++;
  }

  #fail(expected: string): never {
    const found = this.#text.slice(this.#position, this.#position + 20);
    throw new LayoutSyntaxError(
      `expected ${expected} at character ${this.#position + 1}, found ${JSON.stringify(found)}`,
    );
  }
}

/**
 * How deep a description may be nested: far more than any definition needs, far less than the stack
 * allows.
 */
export const MAX_LAYOUT_DEPTH = 200;

/**
 * Enough for 256 bits. Turning a bigint into text takes quadratic time, and a literal may be used
 * for every byte of a message.
 */
const MAX_NUMBER_LENGTH = 100;

const NAME = /[A-Za-z_$][\w$]*/uy;
/** Of JSON, or plain text within single quotes. */
const STRING = /"(?:[^"\\]|\\.)*"|'[^'"\\\p{C}]*'/uy;
const NUMBER = /-?\d+(?:(n)\b|(?:\.\d+)?(?:e[+-]?\d+)?)/uy;
const BOOLEAN = /(?:true|false)\b/uy;
