import { ByteReader } from '../../src/util/byte-reader.ts';
import { ByteWriter } from '../../src/util/byte-writer.ts';
import type { AnyMethod } from '../../src/wire/method.ts';
import { victimMethods as methods } from './generated/victim/index.ts';
import { schemas } from './schemas.ts';

/** A method, and its request with so many of something. */
export type CostlyMessage = readonly [method: AnyMethod, request: (count: number) => unknown];

const many = <T>(count: number, item: (index: number) => T): T[] => Array.from({ length: count }, (_, index) => item(index));
const keyed = (count: number, value: unknown, key = (index: number) => `k${index.toString(36)}`) =>
  Object.fromEntries(many(count, (index) => [key(index), value]));
const list = (item: unknown) => (count: number) => new Array(count).fill(item);
const generated = (method: AnyMethod, value: (count: number) => unknown): CostlyMessage => [method, (count) => ({ value: value(count) })];
const nested = (depth: number): object => (depth === 0 ? {} : { inner: nested(depth - 1) });
const filter = (depth: number): unknown => (depth === 0 ? 'a' : { of: [filter(depth - 1)], kind: 'or' });
/** An object with some of so many fields, chosen by a number. */
const someOf = (fields: number, seed: number) =>
  Object.fromEntries(many(fields, (index) => [`f${index}`, true]).filter((_, index) => Math.floor(Math.sin(seed * 29 + index) * 1e6) & 1));
/** In an order that a processor cannot predict. */
const mixedLetters = (count: number) => many(count, (index) => ['a', 'é', '中', '😀'][Math.floor(Math.sin(index) * 1e6) & 3]).join('');

/** The most expensive requests that are known. */
export const MESSAGES: Readonly<Record<string, CostlyMessage>> = {
  'accented letters': generated(methods.text, (count) => 'é'.repeat(count)),
  'accented letters and half an emoji': generated(methods.text, (count) => `${'é'.repeat(count)}\ud800`),
  'letters of mixed lengths': generated(methods.text, mixedLetters),
  'letters of mixed lengths and half an emoji': generated(methods.text, (count) => `${mixedLetters(count)}\ud800`),
  'strings of mixed letters': generated(methods.texts, (count) => mixedLetters(count * 300).match(/.{300}/gu)),
  'halves of emojis': generated(methods.text, (count) => '\ud800'.repeat(count)),
  'short strings': generated(methods.texts, list('ab')),
  'accented strings': generated(methods.texts, list('éé')),
  'strings with half an emoji': generated(methods.texts, list('\ud800')),
  'texts for a quadratic pattern': generated(methods.quadratic, list(`${'a'.repeat(996)} a@b`)),
  'two-byte texts for a quadratic pattern': generated(methods.quadratic, list(`${'中'.repeat(996)} a@b`)),
  'texts for a cubic pattern': generated(methods.cubic, list(`${'@'.repeat(194)} a@b.c`)),
  'texts for a pattern with Unicode classes': generated(methods.letters, list(`${'ｚ'.repeat(400)} a@`)),
  'texts for a pattern with a long repetition': generated(methods.repeated, list(`${'a'.repeat(999)}@`)),
  'texts for a pattern with short repetitions': generated(methods.phones, list(`${'1'.repeat(30)}x11111`)),
  'texts for a pattern with a lookahead': generated(methods.withoutDashes, list('a'.repeat(1_000))),
  booleans: generated(methods.flags, list(true)),
  'members of a union': generated(methods.mixed, list(true)),
  '64-bit integers': generated(methods.longs, list(2n ** 60n)),
  bigints: generated(methods.bigints, list(2n ** 70n)),
  'huge bigints': generated(methods.bigints, list(2n ** 500_000n)),
  dates: generated(methods.dates, list(new Date(1e12))),
  'empty byte arrays': generated(methods.parts, list(new Uint8Array(0))),
  'empty objects': generated(methods.items, list({})),
  'nested objects': generated(methods.items, list(nested(50))),
  'combinations of 28 optional fields': generated(methods.sparse, (count) => many(count, (at) => someOf(28, at))),
  'combinations of 10 optional fields': generated(methods.sparse, (count) => many(count, (at) => someOf(10, at))),
  '100 combinations of optional fields': generated(methods.sparse, (count) => many(count, (at) => someOf(28, at % 100))),
  'objects with 130 fields': generated(methods.wide, list(keyed(130, true, (index) => `f${index}`))),
  'empty arrays': generated(methods.rows, list([])),
  tuples: generated(methods.pairs, list([true, true])),
  'empty sets': generated(methods.sets, list(new Set())),
  'strings in a set': generated(methods.sets, (count) => [new Set(many(count, (index) => `k${index}`))]),
  'integers in a set': generated(methods.integers, (count) => new Set(many(count, (index) => index))),
  'colliding keys': generated(methods.keys, (count) => new Set(many(count, (index) => BigInt(index) << 64n))),
  'keys of a record': generated(methods.records, (count) => [keyed(count, true)]),
  'numbers as keys': generated(methods.records, (count) => [keyed(count, true, (index) => `${index * 1_000}`)]),
  'records with different keys': generated(methods.records, (count) => many(count, (at) => keyed(16, true, (index) => `k${at}.${index}`))),
  'records with key 1023': generated(methods.records, list({ 1023: true })),
  'JSON numbers': generated(methods.json, list(0.5)),
  'JSON objects': generated(methods.json, list(keyed(4, null))),
  'JSON keys': generated(methods.json, (count) => keyed(count, null)),
  'JSON objects with different keys': generated(methods.json, (count) => many(count, (at) => keyed(4, null, (index) => `k${at}.${index}`))),
  'JSON objects that are alike, after different ones': generated(methods.json, (count) => [
    ...many(1_600, (index) => ({ [`k${index}`]: null })),
    ...list(keyed(16, null, (index) => String.fromCharCode(65 + index)))(count),
  ]),
  'JSON objects with keys in any order': generated(methods.json, (count) =>
    many(count, (at) => keyed(120, null, (index) => `k${(at * 31 + index * (at + 1)) % 1_999}`)),
  ),
  'JSON objects with 1,000 keys': generated(methods.json, list(keyed(1_000, null))),
  'JSON objects with key 1023': generated(methods.json, list({ 1023: null })),
  'JSON objects with large numbers as keys': generated(methods.json, list(keyed(16, null, (index) => `${10_000 + index * 2_000}`))),
  'JSON objects with key 10000': generated(methods.json, list({ 10000: null })),
  'zod: valid objects': [schemas.methods.zod, list({ a: 'a', b: 'b', c: 'c' })],
  'zod: empty objects': [schemas.methods.zod, list({})],
  'zod: failing checks': [schemas.methods.checks, list('')],
  'zod: failing checks in an array with max': [schemas.methods.bounded, list('')],
  'zod: 20 optional fields': [schemas.methods.optional, list({})],
  'zod: wrong entries': [schemas.methods.record, (count) => keyed(count, {})],
  'zod: bytes for a number': [schemas.methods.coerced, (count) => new Uint8Array(count).fill(200)],
  'valibot: a recursive union': [schemas.methods.filter, (count) => ({ of: new Array(count).fill(filter(30)) })],
  'valibot: empty objects': [schemas.methods.valibot, list({})],
  'valibot: a URL with a long host name': [schemas.methods.urls, (count) => [url(count)]],
  'valibot: URLs with long host names': [schemas.methods.urls, list(url(100))],
  'arktype: empty objects': [schemas.methods.arktype, list({})],
  'arktype: JSON in text': [schemas.methods.parsed, (count) => `[${'{},'.repeat(count)}{}]`],
};

/** Different characters, and then some that become 18 each. */
function url(count: number): string {
  const different = Array.from({ length: count }, (_, at) => String.fromCharCode(0x4e00 + (at % 20_000)));
  return `http://${different.join('')}${'\ufdfa'.repeat(count)}`;
}

export function encode([method, request]: CostlyMessage, count: number): Buffer {
  const writer = new ByteWriter();
  method.request.encode(request(count), writer);
  return writer.view();
}

/** Whether a server decodes all of it for an anonymous client. */
export function isWithinBudget(message: CostlyMessage, count: number): boolean {
  const bytes = encode(message, count);
  if (bytes.length > MAX_MESSAGE_BYTES) return false;
  try {
    message[0].request.decode(new ByteReader(bytes));
    return true;
  } catch (error) {
    return !/too much memory or time|take too long|too many values/.test(String(error));
  }
}

/** The highest count that passes, within 3 %. */
export async function findMost(passes: (count: number) => boolean | Promise<boolean>): Promise<number> {
  let most = 1;
  while (await passes(most * 2)) most *= 2;
  for (let step = most >> 1; step > most / 64; step >>= 1) if (await passes(most + step)) most += step;
  return most;
}

const MAX_MESSAGE_BYTES = 4_194_304;
