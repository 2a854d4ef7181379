import { invalidArgument } from '../../../base/errors/expect.ts';
import type { RpcError } from '../../../base/errors/rpc-error.ts';
import type { Tags } from '../../swim/node-info.ts';

/**
 * Selects nodes by their tags: all pairs of `"role=worker,zone=eu"` or of
 * `{ role: 'worker', zone: 'eu' }`, or a function. The function must look at the tags only, because
 * its result is remembered until a node changes. A worker for which it throws does not match, and a
 * warning is logged.
 */
export type TagFilterInput = string | Tags | ((tags: Tags) => boolean);

/** A {@link TagFilterInput} that was read and checked. */
export interface TagFilter {
  matches(tags: Tags): boolean;
  /**
   * For messages: `role=worker,zone=eu`, `any tags`, or the name of the function. Equal for filters
   * with the same pairs.
   */
  readonly description: string;
}

/**
 * `name` is what errors call the filter. @throws RpcError `INVALID_ARGUMENT` that says what is
 * wrong with it.
 */
export function parseTagFilter(input: TagFilterInput, name = 'filter'): TagFilter {
  if (typeof input === 'string')
    return pairsFilter(parsePairs(input, (reason) => invalidArgument(name, `${EXPECTED}: ${reason}`, input)));
  if (typeof input === 'function') {
    const description = DESCRIPTIONS.get(input) ?? (input.name ? `the function ${input.name}` : 'a function');
    return { matches: (tags) => input(tags) === true, description };
  }
  // A promise or a map has no properties, and would match every worker.
  if (Object.prototype.toString.call(input) !== '[object Object]') throw invalidArgument(name, EXPECTED, input);
  for (const [key, value] of Object.entries(input))
    if (typeof value !== 'string') throw invalidArgument(`${name}.${key}`, 'a string', value);
  return pairsFilter(Object.entries(input));
}

/** Returns the function as a filter that messages and metrics show as these tags. */
export function describedFilter(shownAs: Tags, matches: (tags: Tags) => boolean): TagFilterInput {
  DESCRIPTIONS.set(matches, parseTagFilter(shownAs).description);
  return matches;
}

const DESCRIPTIONS = new WeakMap<object, string>();

type Pair = readonly [key: string, value: string];

function pairsFilter(pairs: Pair[]): TagFilter {
  pairs.sort(([a], [b]) => (a < b ? -1 : 1));
  return {
    matches: (tags) => pairs.every(([key, value]) => tags[key] === value),
    description: pairs.map((pair) => pair.map(quoteIfNeeded).join('=')).join(',') || 'any tags',
  };
}

/** Returns the error for a filter in text, given what is wrong with it. */
type WrongFilter = (reason: string) => RpcError;

function parsePairs(text: string, wrongFilter: WrongFilter): Pair[] {
  if (text.trim() === '') throw wrongFilter('it is empty; omit the filter, or pass {}, to match any tags');
  const pairs = new Map<string, string>();
  for (const part of text.split(',')) {
    const [key, value] = parsePair(part, wrongFilter);
    const earlier = pairs.get(key);
    if (earlier !== undefined && earlier !== value)
      throw wrongFilter(`no node can have both ${key}=${earlier} and ${key}=${value}`);
    pairs.set(key, value);
  }
  return [...pairs];
}

function parsePair(part: string, wrongFilter: WrongFilter): Pair {
  if (part.trim() === '') throw wrongFilter('there is an extra comma');
  const [key = '', value, ...rest] = part.split('=').map((side) => side.trim());
  if (value === undefined) throw wrongFilter(`"${part.trim()}" has no "="; write ${part.trim()}=value`);
  if (key === '') throw wrongFilter(`"${part.trim()}" has no key before "="`);
  if (rest.length > 0)
    throw wrongFilter(`"${part.trim()}" has more than one "="; pass an object for values with "=" or ","`);
  if (value === '')
    throw wrongFilter(
      `"${part.trim()}" has no value after "="; pass { ${JSON.stringify(key)}: "" } to match an empty one`,
    );
  return [key, value];
}

/** Keeps the descriptions of different filters different. */
function quoteIfNeeded(text: string): string {
  return /^[^\s,="]+$/.test(text) ? text : JSON.stringify(text);
}

const EXPECTED = '"key=value" pairs separated by commas, an object of tags, or a function';
