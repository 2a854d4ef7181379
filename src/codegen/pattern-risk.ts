import { MAX_PATTERN_LENGTH } from './model.ts';

/**
 * How long a regular expression can search in text that does not match: the time grows with a power
 * of the length, or doubles with every few characters.
 */
export type PatternRisk = 'polynomial' | 'exponential' | 'unknown';

/**
 * Finds patterns that can take very long. Returns `undefined` for others. If a pattern is too large
 * to tell, its risk is `unknown` if it repeats a group.
 *
 * JavaScript tries every way to match before it gives up. So a pattern is dangerous if a text can
 * pass a loop in more than one way (`(\w+\s?)+`), or can be split between two loops in many ways
 * (`\s+$`, because the search begins anew at every character). Both are found in the automaton of
 * the pattern, whose states are its characters. It is an estimate: what lookarounds and
 * back-references demand is ignored, `{2,9}` counts as up to two times unless that hides an
 * explosion, and a long repetition of more than one character as endless. Some harmless patterns
 * are reported, and some rare dangerous ones are not.
 */
export function riskOfPattern(pattern: string): PatternRisk | undefined {
  // Ten rounds of `(\w+\s?){1,10}` are as bad as endless ones.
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
 * The `@maxLength` to recommend for a polynomial pattern: the longest text that its loops can split
 * in at most {@link MAX_SPLITS} ways.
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
 * How a repetition of a group from three times on counts: as twice, or as a loop. Long ones always
 * count as loops.
 */
type Repeats = 'twice' | 'groupLoops';

class TooLarge extends Error {}

/** A part of the pattern: the states it can begin and end with, and whether it matches nothing. */
interface Part {
  readonly first: readonly number[];
  readonly last: readonly number[];
  readonly isNullable: boolean;
}

const NOTHING: Part = { first: [], last: [], isNullable: true };

/**
 * The automaton of Glushkov: a state for each character class in the pattern, and an edge to each
 * that may follow.
 */
class Automaton {
  readonly #tokens: readonly string[];
  readonly #samples: readonly string[];
  /** The characters that lead to a state, as bits: see {@link #charactersOf}. */
  readonly #characters: bigint[] = [];
  readonly #next: Set<number>[] = [];
  /** Edges that two loops have in common: each time round there is a choice. */
  readonly #doubled: [from: number, to: number][] = [];
  /** What is known of the degree so far. */
  minDegree = 1;
  readonly #repeats: Repeats;
  /**
   * Reaching the end is not enough for a match: an assertion has or follows a repetition, or a
   * group has to be repeated.
   */
  #canFailLate = false;
  #hasRepeat = false;
  #at = 0;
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

  /** The most loops in a row that a text can be split between. */
  degree(): number {
    const loops = this.#build();
    if (this.#isExponential(loops)) return 1;
    // Later loops are done first. They lead to fewer states.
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
      this.#doubled.some(([from, to]) => this.#next[from]?.has(to) === true) ||
      loops.some((loop) => this.#hasTwoWays(loop))
    );
  }

  /** Reads the pattern, and returns the states that are in loops. */
  #build(): readonly number[] {
    // Without ^, a match may begin anywhere: that is a loop over any character before the pattern.
    const start = this.#state(ANY | START);
    const whole = this.#alternatives();
    if (whole.isNullable && !this.#canFailLate) return [];
    this.#connect(
      { first: [start], last: [start], isNullable: false },
      { first: [start, ...whole.first], last: [], isNullable: false },
    );
    if (this.#canFailLate) return this.#loops();
    // Once the end of the pattern is reached, nothing can fail anymore.
    for (const next of this.#next) for (const end of whole.last) next.delete(end);
    for (const end of whole.last) this.#next[end]?.clear();
    return this.#loops();
  }

  #alternatives(): Part {
    let whole = this.#sequence();
    while (this.#tokens[this.#at] === '|') {
      this.#at++;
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
    let whole = NOTHING;
    for (
      let token = this.#tokens[this.#at];
      token !== undefined && token !== '|' && token !== ')';
      token = this.#tokens[this.#at]
    ) {
      const from = this.#next.length;
      const part = this.#atom(token);
      whole = this.#join(whole, this.#repeat(part, from));
    }
    return whole;
  }

  #atom(token: string): Part {
    this.#at++;
    if (token.startsWith('(')) {
      const inner = this.#alternatives();
      this.#at++;
      // A lookaround is a dead end that is tried each time the search gets here.
      return /^\(\?<?[=!]/u.test(token) ? { ...this.#assertion(), first: inner.first } : inner;
    }
    if (/^\\(?:[bBk]|[1-9])/u.test(token)) return this.#assertion();
    const state = this.#state(token === '^' ? START : token === '$' ? END : this.#charactersOf(token));
    return { first: [state], last: [state], isNullable: false };
  }

  #assertion(): Part {
    this.#canFailLate ||= this.#hasRepeat;
    return NOTHING;
  }

  /** Applies the quantifier that follows a part, whose states begin at `from`. */
  #repeat(part: Part, from: number): Part {
    const [, sign, least = '', comma, most = ''] =
      /^(?:([*+?])|\{(\d+)(,?)(\d*)\})\??$/u.exec(this.#tokens[this.#at] ?? '') ?? [];
    if (sign === undefined && least === '') return part;
    this.#at++;
    const isOptional = part.isNullable || sign === '*' || sign === '?' || (sign === undefined && Number(least) === 0);
    const max =
      sign === '?'
        ? 1
        : sign !== undefined || (comma !== '' && most === '')
          ? Infinity
          : Number(comma === '' ? least : most);
    if (max === 0) return NOTHING;
    if (max === 1) return { ...part, isNullable: isOptional };
    const isSingle = this.#next.length === from + 1 && !part.isNullable;
    this.#hasRepeat = true;
    const isGroup = this.#tokens[this.#at - 2] === ')';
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
        if (this.#next[from]?.has(to) === true) this.#doubled.push([from, to]);
        this.#next[from]?.add(to);
        this.#spend();
      }
    }
  }

  #state(characters: bigint): number {
    if (this.#next.length === MAX_STATES) throw new TooLarge();
    this.#characters.push(characters);
    return this.#next.push(new Set()) - 1;
  }

  /** Adds a copy of all states from `from` on. */
  #copy({ first, last, isNullable }: Part, from: number): Part {
    const offset = this.#next.length - from;
    for (let state = from; state < from + offset; state++) this.#state(this.#characters[state] as bigint);
    for (let state = from; state < from + offset; state++)
      for (const to of this.#next[state] ?? []) this.#next[state + offset]?.add(to + offset);
    const moved = (states: readonly number[]): number[] => states.map((state) => state + offset);
    return { first: moved(first), last: moved(last), isNullable };
  }

  /** A bit for each sample that a character, an escape or a class matches. */
  #charactersOf(token: string): bigint {
    const expression = new RegExp(`^${token}$`, 'u');
    return this.#samples.reduce(
      (bits, sample, index) => (expression.test(sample) ? bits | (FIRST_SAMPLE << BigInt(index)) : bits),
      0n,
    );
  }

  /** The states that can be reached again from themselves. */
  #loops(): readonly number[] {
    return this.#next.flatMap((_, state) => (this.#reaches([state], ([at]) => at === state) ? [state] : []));
  }

  #reachable(from: number): ReadonlySet<number> {
    const reached = new Set([from]);
    for (const state of reached) for (const next of this.#next[state] ?? []) reached.add(next);
    return reached;
  }

  /** Whether the same text can lead from a state back to it in two ways. */
  #hasTwoWays(state: number): boolean {
    const isBack = (states: readonly number[]): boolean => states.every((other) => other === state);
    return this.#reaches([state, state], (states) => states[0] !== states[1] && this.#reaches(states, isBack));
  }

  /**
   * Whether the same text can stay in one loop, lead from it to another, and stay there: then there
   * are many places to change over.
   */
  #sharesText(from: number, to: number): boolean {
    return this.#reaches([from, from, to], ([a, b, c]) => a === from && b === to && c === to);
  }

  /** Whether a text leads from some states, each on its own way, to others that pass the test. */
  #reaches(start: readonly number[], isGoal: (states: readonly number[]) => boolean): boolean {
    const seen = new Set<string>();
    const open = [start];
    for (let states = open.pop(); states !== undefined; states = open.pop()) {
      for (const next of this.#after(states)) {
        this.#spend();
        if (isGoal(next)) return true;
        const key = next.join();
        if (!seen.has(key)) open.push(next);
        seen.add(key);
      }
    }
    return false;
  }

  /** Where one more character can lead from each of some states. */
  #after(states: readonly number[]): readonly (readonly number[])[] {
    let ways: { readonly to: readonly number[]; readonly characters: bigint }[] = [{ to: [], characters: -1n }];
    for (const state of states) {
      ways = ways.flatMap(({ to, characters }) =>
        [...(this.#next[state] ?? [])].flatMap((next) => {
          const common = characters & (this.#characters[next] as bigint);
          return common === 0n ? [] : [{ to: [...to, next], characters: common }];
        }),
      );
    }
    return ways.map(({ to }) => to);
  }

  #spend(): void {
    if (++this.#steps > MAX_STEPS) throw new TooLarge();
  }
}

/**
 * A character for each escape such as `\uAC00` and `\p{Script=Hebrew}`, which may match no other
 * sample, and one for each two properties that overlap.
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

/** Groups and their kind, classes, escapes, quantifiers, and single characters. */
const TOKEN =
  /\((?:\?(?:<?[=!]|<[^>]*>|[a-z-]*:))?|\[(?:\\.|[^\]\\])*\]|\\(?:u\{[^}]*\}|u[dD][89abAB]..\\u[dD][c-fC-F]..|u....|x..|c.|[pP]\{[^}]*\}|k<[^>]*>|[1-9]\d*|.)|(?:[*+?]|\{\d+,?\d*\})\??|./gsu;

/** The bits of what comes before and after the text, and of its characters. */
const START = 1n;
const END = 2n;
const FIRST_SAMPLE = 4n;
const ANY = ~(START | END);

/** Characters that tell usual classes apart. */
const SAMPLES = `${String.fromCharCode(...Array(128).keys())}éßЖλ٣中あ\u00a0\u0301\u2028😀`;

const MANY_TIMES = 10;
const MAX_STATES = 200;
const MAX_STEPS = 200_000;
