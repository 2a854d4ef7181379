/**
 * Static detection of ReDoS (regular expression denial of service) in `@pattern` tags. Patterns run
 * on text from peers, and catastrophic backtracking would block the event loop. The analysis looks
 * for ambiguity in the pattern's Glushkov automaton.
 */
import { MAX_PATTERN_LENGTH } from './model.ts';

/**
 * How the time that a regular expression needs to reject a text can grow with the text's length.
 * `unknown` means that the pattern is too large to analyze.
 */
export type PatternRisk = 'polynomial' | 'exponential' | 'unknown';

/**
 * Estimates whether a pattern can backtrack catastrophically, and returns `undefined` if it cannot.
 * A pattern that is too large to analyze is `unknown` if it repeats a group, and otherwise counts
 * as safe.
 *
 * JavaScript tries every way to match before it gives up. So a pattern is dangerous if a text can
 * pass through a loop in more than one way (`(\w+\s?)+`), or can be split between two loops in many
 * ways (`\s+$`, because the search restarts at every character). Both cases are found in the
 * pattern's automaton, which has a state for each character or character class.
 *
 * The result is an estimate. The conditions of lookarounds and back-references are ignored. A
 * bounded repetition such as `{2,9}` counts as at most two rounds, unless that would hide
 * exponential behavior, and a long repetition of more than one character counts as unbounded. So
 * some harmless patterns are reported, and some rare dangerous ones are not.
 */
export function riskOfPattern(pattern: string): PatternRisk | undefined {
  // A bounded repetition of a group, as in `(\w+\s?){1,10}`, can be as slow as an unbounded one. So
  // the pattern is first analyzed with such repetitions treated as loops.
  const risk =
    riskOf(new Automaton(pattern, 'groupLoops')) === 'exponential' ? 'exponential' : riskOf(new Automaton(pattern));
  return risk === 'unknown' && !/(?<!\\)\)(?:[*+]|\{\d+,)/u.test(pattern) ? undefined : risk;
}

function riskOf(automaton: Automaton): PatternRisk | undefined {
  try {
    return automaton.risk();
  } catch (error) {
    if (error instanceof TooLarge) return 'unknown';
    throw error;
  }
}

/**
 * Returns the `@maxLength` to recommend for a polynomial pattern: the length of the longest text
 * that can be split between the pattern's loops in at most {@link MAX_SPLITS} ways.
 */
export function longestSafeText(pattern: string): number {
  const degree = degreeOf(new Automaton(pattern));
  // There are length ** n / n! ways to split a text at n positions.
  let length = MAX_SPLITS ** (1 / degree);
  for (let n = 2; n <= degree; n++) length *= n ** (1 / degree);
  return Math.min(Math.floor(length), MAX_PATTERN_LENGTH);
}

const MAX_SPLITS = 8_000_000;

function degreeOf(automaton: Automaton): number {
  try {
    return automaton.degree();
  } catch (error) {
    if (error instanceof TooLarge) return automaton.minDegree;
    throw error;
  }
}

/**
 * How the automaton models a group that is repeated three or more times: as two copies (`twice`),
 * or as a loop (`groupLoops`). More than `MANY_TIMES` repetitions are a loop in both modes.
 */
type Repeats = 'twice' | 'groupLoops';

class TooLarge extends Error {}

/**
 * A part of the pattern: its possible first and last states, and whether it matches the empty
 * string.
 */
interface Part {
  readonly first: readonly number[];
  readonly last: readonly number[];
  readonly isNullable: boolean;
}

const EMPTY_PART: Part = { first: [], last: [], isNullable: true };

/**
 * The Glushkov automaton of a pattern. It has a state for each character or character class in the
 * pattern, and an edge from that state to each state that can follow it.
 */
class Automaton {
  readonly #tokens: readonly string[];
  readonly #samples: readonly string[];
  /**
   * For each state, the bit set of the sample characters that it matches. See
   * {@link #charactersOf}.
   */
  readonly #characters: bigint[] = [];
  readonly #edges: Set<number>[] = [];
  /**
   * Edges that were added twice, as in `(a+)+`. Each round of such a loop can match in two ways.
   */
  readonly #duplicateEdges: [from: number, to: number][] = [];
  /**
   * The highest degree found so far. It serves as the result if the analysis has to be abandoned.
   */
  minDegree = 1;
  readonly #repeats: Repeats;
  /**
   * Whether a match can still fail after the automaton has reached a final state. That is the case
   * if an assertion contains or follows a repetition, or if a group must be repeated more than
   * twice.
   */
  #canFailLate = false;
  #hasRepeat = false;
  #tokenIndex = 0;
  #steps = 0;

  constructor(pattern: string, repeats: Repeats = 'twice') {
    this.#repeats = repeats;
    this.#tokens = pattern.match(TOKEN) ?? [];
    this.#samples = [...new Set([...SAMPLES, ...pattern, ...escapedMembers(pattern)])];
  }

  risk(): PatternRisk | undefined {
    const loops = this.#build();
    if (this.#isExponential(loops)) return 'exponential';
    return loops.some((from) => loops.some((to) => from !== to && this.#sharesText(from, to)))
      ? 'polynomial'
      : undefined;
  }

  /**
   * Returns the degree of the polynomial: the most loops in a row that one text can be split
   * between.
   */
  degree(): number {
    const loops = this.#build();
    if (this.#isExponential(loops)) return 1;
    // The degree of a loop depends on those of the loops after it. Later loops reach fewer states,
    // so sorting by that number handles them first.
    const ordered = loops.toReversed().map((from) => ({ from, reached: this.#reachable(from) }));
    ordered.sort((a, b) => a.reached.size - b.reached.size);
    const degrees = new Map<number, number>();
    for (const { from, reached } of ordered) {
      let most = 1;
      for (const [to, degree] of degrees) {
        if (degree < most || !reached.has(to)) continue;
        most = this.#sharesText(from, to) ? degree + 1 : degree;
      }
      degrees.set(from, most);
      this.minDegree = Math.max(this.minDegree, most);
    }
    return this.minDegree;
  }

  #isExponential(loops: readonly number[]): boolean {
    return (
      this.#duplicateEdges.some(([from, to]) => this.#edges[from]?.has(to) === true) ||
      loops.some((loop) => this.#hasTwoWays(loop))
    );
  }

  /** Builds the automaton from the pattern, and returns the states that are in loops. */
  #build(): readonly number[] {
    // Without `^`, a match may begin anywhere. That is modeled as a loop over any character before
    // the pattern.
    const start = this.#state(ANY | START);
    const whole = this.#alternatives();
    if (whole.isNullable && !this.#canFailLate) return [];
    this.#connect(
      { first: [start], last: [start], isNullable: false },
      { first: [start, ...whole.first], last: [], isNullable: false },
    );
    if (this.#canFailLate) return this.#loops();
    // Reaching a final state means a match, which ends the backtracking. So those states are cut
    // off.
    for (const next of this.#edges) for (const end of whole.last) next.delete(end);
    for (const end of whole.last) this.#edges[end]?.clear();
    return this.#loops();
  }

  #alternatives(): Part {
    let whole = this.#sequence();
    while (this.#tokens[this.#tokenIndex] === '|') {
      this.#tokenIndex++;
      const other = this.#sequence();
      whole = {
        first: [...whole.first, ...other.first],
        last: [...whole.last, ...other.last],
        isNullable: whole.isNullable || other.isNullable,
      };
    }
    return whole;
  }

  #sequence(): Part {
    let whole = EMPTY_PART;
    for (
      let token = this.#tokens[this.#tokenIndex];
      token !== undefined && token !== '|' && token !== ')';
      token = this.#tokens[this.#tokenIndex]
    ) {
      const from = this.#edges.length;
      const part = this.#atom(token);
      whole = this.#join(whole, this.#repeat(part, from));
    }
    return whole;
  }

  #atom(token: string): Part {
    this.#tokenIndex++;
    if (token.startsWith('(')) {
      const inner = this.#alternatives();
      this.#tokenIndex++;
      // A lookaround is modeled as a dead-end branch, which is tried each time the search gets
      // here.
      return /^\(\?<?[=!]/u.test(token) ? { ...this.#assertion(), first: inner.first } : inner;
    }
    if (/^\\(?:[bBk]|[1-9])/u.test(token)) return this.#assertion();
    const state = this.#state(token === '^' ? START : token === '$' ? END : this.#charactersOf(token));
    return { first: [state], last: [state], isNullable: false };
  }

  #assertion(): Part {
    this.#canFailLate ||= this.#hasRepeat;
    return EMPTY_PART;
  }

  /**
   * Applies the quantifier after a part, if there is one. `from` is the index of the part's first
   * state.
   */
  #repeat(part: Part, from: number): Part {
    const [, sign, least = '', comma, most = ''] =
      /^(?:([*+?])|\{(\d+)(,?)(\d*)\})\??$/u.exec(this.#tokens[this.#tokenIndex] ?? '') ?? [];
    if (sign === undefined && least === '') return part;
    this.#tokenIndex++;
    const isOptional = part.isNullable || sign === '*' || sign === '?' || (sign === undefined && Number(least) === 0);
    const max =
      sign === '?'
        ? 1
        : sign !== undefined || (comma !== '' && most === '')
          ? Infinity
          : Number(comma === '' ? least : most);
    if (max === 0) return EMPTY_PART;
    if (max === 1) return { ...part, isNullable: isOptional };
    const isSingle = this.#edges.length === from + 1 && !part.isNullable;
    this.#hasRepeat = true;
    const isGroup = this.#tokens[this.#tokenIndex - 2] === ')';
    const isGroupLoop = this.#repeats === 'groupLoops' && max > 2 && isGroup;
    this.#canFailLate ||= isGroup && Number(least) > 2;
    if (max === Infinity || isGroupLoop || (max > MANY_TIMES && !isSingle)) {
      this.#connect(part, part);
      return { ...part, isNullable: isOptional };
    }
    const copy = this.#copy(part, from);
    const second = { ...copy, isNullable: copy.isNullable || comma !== '' };
    return { ...this.#join(part, second), isNullable: isOptional };
  }

  #join(left: Part, right: Part): Part {
    this.#connect(left, right);
    return {
      first: left.isNullable ? [...left.first, ...right.first] : left.first,
      last: right.isNullable ? [...left.last, ...right.last] : right.last,
      isNullable: left.isNullable && right.isNullable,
    };
  }

  #connect({ last }: Part, { first }: Part): void {
    for (const from of last) {
      for (const to of first) {
        if (this.#edges[from]?.has(to) === true) this.#duplicateEdges.push([from, to]);
        this.#edges[from]?.add(to);
        this.#countStep();
      }
    }
  }

  #state(characters: bigint): number {
    if (this.#edges.length === MAX_STATES) throw new TooLarge();
    this.#characters.push(characters);
    return this.#edges.push(new Set()) - 1;
  }

  /** Duplicates a part, which consists of all states from index `from` on, and returns the copy. */
  #copy({ first, last, isNullable }: Part, from: number): Part {
    const offset = this.#edges.length - from;
    for (let state = from; state < from + offset; state++) this.#state(this.#characters[state] as bigint);
    for (let state = from; state < from + offset; state++)
      for (const to of this.#edges[state] ?? []) this.#edges[state + offset]?.add(to + offset);
    const moved = (states: readonly number[]): number[] => states.map((state) => state + offset);
    return { first: moved(first), last: moved(last), isNullable };
  }

  /** Returns a bit set of the sample characters that a character, an escape or a class matches. */
  #charactersOf(token: string): bigint {
    const expression = new RegExp(`^${token}$`, 'u');
    return this.#samples.reduce(
      (bits, sample, index) => (expression.test(sample) ? bits | (FIRST_SAMPLE << BigInt(index)) : bits),
      0n,
    );
  }

  /** The states that can be reached again from themselves. */
  #loops(): readonly number[] {
    return this.#edges.flatMap((_, state) => (this.#reaches([state], ([at]) => at === state) ? [state] : []));
  }

  #reachable(from: number): ReadonlySet<number> {
    const reached = new Set([from]);
    for (const state of reached) for (const next of this.#edges[state] ?? []) reached.add(next);
    return reached;
  }

  /**
   * Whether one text can lead from a state back to itself along two different paths. If so, the
   * backtracking takes exponential time.
   */
  #hasTwoWays(state: number): boolean {
    const isBack = (states: readonly number[]): boolean => states.every((other) => other === state);
    return this.#reaches([state, state], (states) => states[0] !== states[1] && this.#reaches(states, isBack));
  }

  /**
   * Whether one text can loop at `from`, lead from `from` to `to`, and also loop at `to`. If so, a
   * repetition of that text can be split between the two loops at many positions, and the
   * backtracking takes polynomial time.
   */
  #sharesText(from: number, to: number): boolean {
    return this.#reaches([from, from, to], ([a, b, c]) => a === from && b === to && c === to);
  }

  /**
   * Searches the product automaton: follows the same text from each of the `start` states at once,
   * and returns whether that can lead to a combination of states that satisfies `isGoal`.
   */
  #reaches(start: readonly number[], isGoal: (states: readonly number[]) => boolean): boolean {
    const seen = new Set<string>();
    const open = [start];
    for (let states = open.pop(); states !== undefined; states = open.pop()) {
      for (const next of this.#successors(states)) {
        this.#countStep();
        if (isGoal(next)) return true;
        const key = next.join();
        if (!seen.has(key)) open.push(next);
        seen.add(key);
      }
    }
    return false;
  }

  /** Returns every combination of next states that a single character can lead to from `states`. */
  #successors(states: readonly number[]): readonly (readonly number[])[] {
    let ways: { readonly to: readonly number[]; readonly characters: bigint }[] = [{ to: [], characters: -1n }];
    for (const state of states) {
      ways = ways.flatMap(({ to, characters }) =>
        [...(this.#edges[state] ?? [])].flatMap((next) => {
          const common = characters & (this.#characters[next] as bigint);
          return common === 0n ? [] : [{ to: [...to, next], characters: common }];
        }),
      );
    }
    return ways.map(({ to }) => to);
  }

  #countStep(): void {
    if (++this.#steps > MAX_STEPS) throw new TooLarge();
  }
}

/**
 * Returns additional sample characters for a pattern. There is one for each escape such as `\uAC00`
 * or `\p{Script=Hebrew}`, which may match none of the standard samples, and one for each pair of
 * Unicode properties that overlap.
 */
function escapedMembers(pattern: string): string[] {
  const escapes = [...new Set(pattern.match(/\\(?:[up]\{[^}]*\}|u[\da-fA-F]{4}|x[\da-fA-F]{2}|\\)/gu))];
  if (escapes.length === 0) return [];
  const properties = escapes.filter((text) => text.startsWith('\\p'));
  const overlaps = properties.flatMap((one, at) => properties.slice(0, at).map((other) => `(?=${one})${other}`));
  const all = Array.from({ length: SAMPLED_CHARACTERS }, (_, code) => String.fromCodePoint(code)).join('');
  return [...escapes, ...overlaps].flatMap((text) => new RegExp(text, 'u').exec(all)?.[0] ?? []);
}

const SAMPLED_CHARACTERS = 0x2_0001;

/**
 * Splits a pattern into tokens: group openers, classes, escapes, quantifiers and single characters.
 */
const TOKEN =
  /\((?:\?(?:<?[=!]|<[^>]*>|[a-z-]*:))?|\[(?:\\.|[^\]\\])*\]|\\(?:u\{[^}]*\}|u[dD][89abAB]..\\u[dD][c-fC-F]..|u....|x..|c.|[pP]\{[^}]*\}|k<[^>]*>|[1-9]\d*|.)|(?:[*+?]|\{\d+,?\d*\})\??|./gsu;

/**
 * The bits of a character set: the start of the text, its end, and then one bit for each sample.
 */
const START = 1n;
const END = 2n;
const FIRST_SAMPLE = 4n;
const ANY = ~(START | END);

/** Sample characters that are enough to tell the common character classes apart. */
const SAMPLES = `${String.fromCharCode(...Array(128).keys())}éßЖλ٣中あ\u00a0\u0301\u2028😀`;

const MANY_TIMES = 10;
const MAX_STATES = 200;
const MAX_STEPS = 200_000;
