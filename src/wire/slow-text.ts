import { BUDGET_NS, type ByteReader, MalformedBytesError } from '../util/byte-reader.ts';
import { measureJson } from '../util/json-size.ts';
import { hasPart, type SchemaPart } from './schema-parts.ts';
import { keyTooLong, MAX_KEY_LENGTH } from './values/collisions.ts';

/** What a schema may do with text, apart from parsing it as a URL, which any may. */
export interface TextUses {
  readonly countsSegments: boolean;
  readonly mayParseJson: boolean;
  readonly mayNormalize: boolean;
  /** Whether a part has this format of zod. */
  hasFormat(name: 'url' | 'base64url'): boolean;
}

/** Charges a stranger's text for slow work during which a schema cannot be stopped. @throws MalformedBytesError */
export function chargeForText(reader: ByteReader, text: string, uses: TextUses): void {
  chargeForUrl(reader, text);
  if (text.length > LONG_URL) chargeForLongText(reader, text, uses);
  if (uses.mayNormalize) chargeForMarks(reader, text);
  if (uses.countsSegments) chargeForSegments(reader, text);
  if (uses.mayParseJson && BEGINS_LIKE_JSON.test(text)) chargeForJson(reader, text, uses);
}

/** The time for an international host name is quadratic in the length of its labels: 100 KB take seconds. */
function chargeForUrl(reader: ByteReader, text: string): void {
  const host = HOST.exec(text)?.[1];
  if (host === undefined) return;
  const why = (): string => `its URLs would take too long to parse: one has a host name of ${host.length} characters; ${reader.advice}`;
  if (text.length > SHORT_TEXT) charge(reader, host.length * CHARACTER_NS, why);
  if (INTERNATIONAL.test(host)) for (const { length } of host.split(/[.\u3002]/u)) charge(reader, length ** 2 * PAIR_NS, why);
}

/** A URL's path is searched again for each `..` in it. zod removes the line breaks of a URL, and converts base64url, one character at a time. */
function chargeForLongText(reader: ByteReader, text: string, uses: TextUses): void {
  const chargeEach = (pattern: RegExp, nanoseconds: number, what: string): void => {
    const why = (): string =>
      `checking its text would take too long: it has ${text.length} characters, and too many ${what}; ${reader.advice}`;
    const search = new RegExp(pattern);
    while (search.test(text)) charge(reader, nanoseconds, why);
  };
  if (HOST.test(text) || SCHEME_AND_PATH.test(text)) chargeEach(DOUBLE_DOT, text.length * PATH_NS, "'..' for a URL");
  if (uses.hasFormat('url') && SCHEME.test(text)) chargeEach(/[\t\n\r]/g, REPLACE_NS, 'tabs or line breaks for a URL');
  if (uses.hasFormat('base64url') && !/[^\w=\s-]/.test(text)) chargeEach(/[_-]/g, REPLACE_NS, "'-' or '_' for base64url");
}

/** `JSON.parse` takes a second for 4 MB of brackets. The schema goes on with the strings inside, so they are charged like any text. */
function chargeForJson(reader: ByteReader, text: string, uses: TextUses): void {
  const why = (): string => `its text is JSON with too many values, and its schema may parse that; ${reader.advice}`;
  const bytes = Buffer.from(text);
  const literals: (readonly [start: number, end: number])[] = [];
  const { containers, separators, keys, keyBytes, digits, copies } = measureJson(bytes, {
    most: (BUDGET_NS * reader.budgetScale) / TOKEN_NS,
    onString: (start, end) => literals.push([start, end]),
  });
  if (keyBytes > MAX_KEY_LENGTH) throw keyTooLong(keyBytes);
  charge(reader, PARSE_NS + (containers + separators + keys) * TOKEN_NS + digits * DIGIT_NS + copies * LIST_COPY_NS, why);
  for (const [start, end] of literals) {
    const inner = parseString(bytes, start, end);
    if (inner === undefined) return charge(reader, SYNTAX_ERROR_NS, why);
    if (BEGINS_LIKE_JSON.test(inner)) charge(reader, (end - start) * NESTED_BYTE_NS, why);
    chargeForText(reader, inner, uses);
  }
}

/** Undefined where a parser gives up. */
function parseString(bytes: Buffer, start: number, end: number): string | undefined {
  const content = bytes.toString('utf8', start, end);
  try {
    return content.includes('\\') ? JSON.parse(`"${content}"`) : content;
  } catch {
    return undefined;
  }
}

/** Like `reader.take`, with a better explanation. */
function charge(reader: ByteReader, nanoseconds: number, why: () => string): void {
  try {
    reader.take(0, nanoseconds);
  } catch {
    throw new MalformedBytesError(why());
  }
}

/** Whether a schema has a part that may parse JSON: a transformation, or a check of the application. True if that cannot be told. */
export function mayParseJson(schema: object, vendor: string | undefined): boolean {
  if (vendor === 'arktype') return !('json' in schema) || OPEN_ENDED_JSON.test(JSON.stringify(schema.json, withoutBigints));
  return hasPart(schema, isOpenEnded) ?? true;
}

function isOpenEnded({ type, check, transform, fn }: SchemaPart): boolean {
  return typeof (transform ?? fn) === 'function' || check === 'custom' || (typeof type === 'string' && OPEN_ENDED.test(type));
}

function withoutBigints(_: string, value: unknown): unknown {
  return typeof value === 'bigint' ? null : value;
}

/** The types of such parts in zod and valibot. */
const OPEN_ENDED = /transform|check|custom|guard|lazy|parse_json/u;
/** The same in arktype's description of a schema, which does not follow references such as `"$node"`. */
const OPEN_ENDED_JSON = /"(morphs|predicate)":|"\$/u;
const BEGINS_LIKE_JSON = /^\s*[[{"]/u;
const LIST_COPY_NS = 3;
const DIGIT_NS = 15;
const PARSE_NS = 1_500;
const SYNTAX_ERROR_NS = 30_000;
/** JSON inside a string is read once more for each level. */
const NESTED_BYTE_NS = 10;
/** As for the body of an HTTP request. */
const TOKEN_NS = 300;

/** Normalizing sorts the combining marks of each letter in quadratic time: 80 KB of them take seconds. Real text has a few in a row. */
function chargeForMarks(reader: ByteReader, text: string): void {
  // Looking at every character would take longer than normalizing.
  for (let at = SHORT_RUN; at < text.length; at += SHORT_RUN) {
    MARKS.lastIndex = at;
    if (!MARKS.test(text)) continue;
    const length = MARKS.lastIndex - at;
    const why = (): string => 'normalizing its text would take too long: it has too many combining marks in a row';
    charge(reader, length * (MARK_NS + length * MARK_PAIR_NS), why);
    at += length;
  }
}

/** The two Japanese letters become marks in NFKC. The upper limit keeps the search within its stack, and is far above any budget. */
const MARKS = /[\p{M}\uff9e\uff9f]{1,50000}/uy;
const SHORT_RUN = 32;
const MARK_NS = 60;
const MARK_PAIR_NS = 5;

/** `Intl.Segmenter` copies all of the text for each segment. */
function chargeForSegments(reader: ByteReader, { length }: string): void {
  const why = (): string =>
    'counting the words or graphemes of its text would take too long; shorten it, or put maxLength before that check in the schema';
  charge(reader, length * (SEGMENT_NS + length * COPY_NS), why);
}

/** Whether a schema of valibot counts words or graphemes in text of any length. Does not look into `lazy`. */
export function countsSegments(schema: object): boolean {
  const parts = new Set([schema]);
  for (const part of parts) {
    const { pipe } = part as { readonly pipe?: unknown };
    const steps = Array.isArray(pipe) ? flatten(pipe) : [];
    const bound = steps.findIndex(({ type }) => type === 'max_length' || type === 'max_bytes' || type === 'length');
    if (steps.slice(0, bound < 0 ? undefined : bound).some(({ type }) => /(graphemes|words)$/u.test(type))) return true;
    for (const inner of steps.length > 0 ? steps : Object.values(part)) if (typeof inner === 'object' && inner !== null) parts.add(inner);
  }
  return false;
}

/** A pipe may begin with, or contain, other pipes. */
function flatten(pipe: readonly PipeStep[]): readonly PipeStep[] {
  return pipe.flatMap((step) => (step.pipe ? flatten(step.pipe) : [step]));
}

interface PipeStep {
  readonly type: string;
  readonly pipe?: readonly PipeStep[];
}

const SEGMENT_NS = 1_000;
const COPY_NS = 0.5;

/** URL Standard, section 4.4: tabs and line breaks are skipped anywhere, and only these schemes have host names that are converted. */
const SCHEMES = ['http:', 'https:', 'ws:', 'wss:', 'ftp:', 'file:'].map((scheme) => [...scheme].join('[\\t\\n\\r]*'));
const HOST = new RegExp(`^[\\s\\0- ]*(?:${SCHEMES.join('|')})[/\\\\\\t\\n\\r]*([^/\\\\?#]*)`, 'i');
const INTERNATIONAL = /[^\0-~]|%|-[\t\n\r]*-/;

/** With `u`, these also match the Kelvin sign, which `toLowerCase` turns into `k`. */
const SCHEME = /^[\s\0- ]*[a-z][a-z\d+.\t\n\r-]*:/iu;
const SCHEME_AND_PATH = new RegExp(`${SCHEME.source}[\\t\\n\\r]*/`, 'iu');
const DOUBLE_DOT = /[/\\](?:[\t\n\r]*(?:\.|%[\t\n\r]*2[\t\n\r]*e)){2}/gi;

/** For each character and `..`. Escaping makes some characters nine. */
const PATH_NS = 0.05;
const REPLACE_NS = 150;
const LONG_URL = 1_024;
const SHORT_TEXT = 64;
const CHARACTER_NS = 100;
/** Some characters become 18. */
const PAIR_NS = 12;
