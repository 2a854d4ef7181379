import { BUDGET_NS, type ByteReader, MalformedBytesError } from '../../util/byte-reader.ts';

/**
 * Tests received text against a `@pattern`. An anonymous message is charged `asciiNs` first, the estimate for the worst text. Others are not: most texts take a
 * small part of that. The estimate is too low for some patterns, so the tests of an anonymous message are timed as well.
 */
export function matchesPattern(reader: ByteReader, pattern: RegExp, text: string, asciiNs: number, name: string): boolean {
  if (!reader.isRestricted) return pattern.test(text);
  // V8 interprets a pattern the first time, which takes ten times as long.
  if (asciiNs > SLOW_PATTERN_NS) pattern.test('');
  try {
    reader.take(0, PATTERN_NS + asciiNs * (NOT_ASCII.test(text) ? NOT_ASCII_FACTOR : 1));
  } catch {
    // The usual error speaks of small values.
    throw tooSlow(name);
  }
  const { clock } = reader;
  if (clock === undefined) return pattern.test(text);
  const startedAt = clock.now();
  const isMatch = pattern.test(text);
  const takenMs = clock.now() - startedAt;
  reader.patternMs += takenMs;
  reader.longestPatternMs = Math.max(reader.longestPatternMs, takenMs);
  // The longest test does not count: the process may have been paused.
  if (reader.patternMs - reader.longestPatternMs > PATTERNS_MS * reader.budgetScale) throw tooSlow(name);
  return isMatch;
}

function tooSlow(name: string): MalformedBytesError {
  return new MalformedBytesError(
    `${name}: checking its @pattern could take too long; send shorter or fewer texts, use a client certificate, ` +
      'or begin the pattern with ^ and let no two neighboring loops match the same text',
  );
}

const PATTERNS_MS = BUDGET_NS / 1_000_000;
const PATTERN_NS = 60;
const SLOW_PATTERN_NS = 100_000;
const NOT_ASCII = /\P{ASCII}/u;
/** In other text, each step looks for surrogate pairs. */
const NOT_ASCII_FACTOR = 4;
