import { BUDGET_NS, type ByteReader, MalformedBytesError } from '../../util/byte-reader.ts';

/**
 * Tests received text against a `@pattern`. An anonymous message is charged `asciiNs` first, the estimate for the worst text. Others are not: most texts take a
 * small part of that. The estimate is too low for some patterns, so the tests of an anonymous message are timed as well.
 */
export function matchesPattern(reader: ByteReader, pattern: RegExp, text: string, asciiNs: number, name: string): boolean {
  if (!reader.isRestricted) return pattern.test(text);
  // V8 interprets a pattern the first time, which takes ten times as long.
  if (asciiNs > SLOW_PATTERN_NS) pattern.test('');
  const estimateNs = PATTERN_NS + asciiNs * (NOT_ASCII.test(text) ? NOT_ASCII_FACTOR : 1);
  try {
    reader.take(0, estimateNs);
  } catch {
    // The usual error speaks of small values.
    throw tooSlow(name);
  }
  const { clock } = reader;
  if (clock === undefined) return pattern.test(text);
  const startedAt = clock.now();
  const isMatch = pattern.test(text);
  const endedAt = clock.now();
  let takenNs = (endedAt - startedAt) * 1_000_000;
  if (takenNs > 2 * estimateNs + SLOW_PATTERN_NS) {
    // The process may have been paused. If it was the text, it is slow again. Smaller overruns fit the budget, and a slow machine has them for every text.
    pattern.test(text);
    takenNs = 2 * Math.min(takenNs, (clock.now() - endedAt) * 1_000_000);
  }
  reader.overrunNs += takenNs - estimateNs;
  if (reader.overrunNs > BUDGET_NS * reader.budgetScale) throw tooSlow(name);
  return isMatch;
}

function tooSlow(name: string): MalformedBytesError {
  return new MalformedBytesError(
    `${name}: checking its @pattern could take too long; send shorter or fewer texts, use a client certificate, ` +
      'or begin the pattern with ^ and let no two neighboring loops match the same text',
  );
}

const PATTERN_NS = 60;
const SLOW_PATTERN_NS = 100_000;
const NOT_ASCII = /\P{ASCII}/u;
/** In other text, each step looks for surrogate pairs. */
const NOT_ASCII_FACTOR = 4;
