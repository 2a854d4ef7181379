import { invalidArgument } from '../../base/errors/expect.ts';
import type { RpcError } from '../../base/errors/rpc-error.ts';
import type { Tags } from '../../gossip/swim/node-info.ts';

/**
 * Selects nodes by their tags. A filter is a string such as `"role=worker,zone=eu"`, an object such
 * as `{ role: 'worker', zone: 'eu' }`, or a function. A node matches a string or an object if it
 * has all the listed tags.
 *
 * A function must depend only on the tags, because its result is cached until a node changes. If
 * the function throws for a worker, that worker does not match, and a warning is logged.
 */
export type TagFilterInput = string | Tags | ((tags: Tags) => boolean);

/** A {@link TagFilterInput} that has been parsed and validated. */
export interface TagFilter {
  matches(tags: Tags): boolean;
  /**
   * The text that represents the filter in messages: for example `role=worker,zone=eu`, `any tags`,
   * or the name of the function. Filters with the same pairs have the same description.
   */
  readonly description: string;
}

/**
 * Parses and validates a filter. `name` is the name of the argument or option in error messages.
 * @throws RpcError `INVALID_ARGUMENT` with a message that says what is wrong with the filter.
 */
export function parseTagFilter(input: TagFilterInput, name = 'filter'): TagFilter {
  if (typeof input === 'string')
    return pairsFilter(
      parsePairs(input, (reason) => invalidArgument(name, `${EXPECTED_FILTER_FORMAT}: ${reason}`, input)),
    );
  if (typeof input === 'function') {
    const description = FILTER_DESCRIPTIONS.get(input) ?? (input.name ? `the function ${input.name}` : 'a function');
    return { matches: (tags) => input(tags) === true, description };
  }
  // Reject objects such as a promise or a `Map`. They have no enumerable properties, so they would
  // be an empty filter that matches every worker.
  if (Object.prototype.toString.call(input) !== '[object Object]')
    throw invalidArgument(name, EXPECTED_FILTER_FORMAT, input);
  for (const [key, value] of Object.entries(input))
    if (typeof value !== 'string') throw invalidArgument(`${name}.${key}`, 'a string', value);
  return pairsFilter(Object.entries(input));
}

/**
 * Registers a description for a filter function, and returns the function. Messages and metrics
 * then show the filter as the tags in `shownAs`.
 */
export function describedFilter(shownAs: Tags, matches: (tags: Tags) => boolean): TagFilterInput {
  FILTER_DESCRIPTIONS.set(matches, parseTagFilter(shownAs).description);
  return matches;
}

const FILTER_DESCRIPTIONS = new WeakMap<object, string>();

type TagPair = readonly [key: string, value: string];

function pairsFilter(pairs: TagPair[]): TagFilter {
  pairs.sort(([a], [b]) => (a < b ? -1 : 1));
  return {
    matches: (tags) => pairs.every(([key, value]) => tags[key] === value),
    description: pairs.map((pair) => pair.map(quoteIfNeeded).join('=')).join(',') || EMPTY_FILTER_DESCRIPTION,
  };
}

/** The description of a filter that has no tags, and therefore matches every worker. */
export const EMPTY_FILTER_DESCRIPTION = 'any tags';

type FilterErrorFactory = (reason: string) => RpcError;

function parsePairs(text: string, filterError: FilterErrorFactory): TagPair[] {
  if (text.trim() === '') throw filterError('it is empty; omit the filter, or pass {}, to match any tags');
  const tagValues = new Map<string, string>();
  for (const pairText of text.split(',')) {
    const [key, value] = parsePair(pairText, filterError);
    const earlierValue = tagValues.get(key);
    if (earlierValue !== undefined && earlierValue !== value)
      throw filterError(`no node can have both ${key}=${earlierValue} and ${key}=${value}`);
    tagValues.set(key, value);
  }
  return [...tagValues];
}

function parsePair(part: string, filterError: FilterErrorFactory): TagPair {
  if (part.trim() === '') throw filterError('there is an extra comma');
  const [key = '', value, ...rest] = part.split('=').map((side) => side.trim());
  if (value === undefined) throw filterError(`"${part.trim()}" has no "="; write ${part.trim()}=value`);
  if (key === '') throw filterError(`"${part.trim()}" has no key before "="`);
  if (rest.length > 0)
    throw filterError(`"${part.trim()}" has more than one "="; pass an object for values with "=" or ","`);
  if (value === '')
    throw filterError(
      `"${part.trim()}" has no value after "="; pass { ${JSON.stringify(key)}: "" } to match an empty one`,
    );
  return [key, value];
}

/**
 * Quotes a key or value that is empty or contains special characters, so that two different filters
 * never get the same description.
 */
function quoteIfNeeded(text: string): string {
  return /^[^\s,="]+$/.test(text) ? text : JSON.stringify(text);
}

const EXPECTED_FILTER_FORMAT = '"key=value" pairs separated by commas, an object of tags, or a function';
