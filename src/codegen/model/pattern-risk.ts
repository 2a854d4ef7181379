/**
 * Static detection of ReDoS (regular expression denial of service) in `@pattern` tags. Patterns run
 * on text from peers, and catastrophic backtracking would block the event loop. The analysis looks
 * for ambiguity in the pattern's Glushkov automaton. It is an estimate; dedicated checkers such as
 * `redos-detector` are more exact.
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
 * that can be split between the pattern's loops in at most {@link MAX_TEXT_SPLITS} ways.
 */
export function longestSafeText(pattern: string): number {
  const degree = degreeOf(new Automaton(pattern));
  // There are length ** n / n! ways to split a text at n positions.
  let safeLength = MAX_TEXT_SPLITS ** (1 / degree);
  for (let factor = 2; factor <= degree; factor++) safeLength *= factor ** (1 / degree);
  return Math.min(Math.floor(safeLength), MAX_PATTERN_LENGTH);
}

const MAX_TEXT_SPLITS = 8_000_000;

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
 * or as a loop (`groupLoops`). More than `MAX_NON_LOOP_REPEATS` repetitions are a loop in both
 * modes.
 */
type RepeatMode = 'twice' | 'groupLoops';

class TooLarge extends Error {}

/**
 * A part of the pattern: its possible first and last states, and whether it matches the empty
 * string.
 */
interface Fragment {
  readonly first: readonly number[];
  readonly last: readonly number[];
  readonly isNullable: boolean;
}

const EMPTY_FRAGMENT: Fragment = { first: [], last: [], isNullable: true };

/**
 * The Glushkov automaton of a pattern. It has a state for each character or character class in the
 * pattern, and an edge from that state to each state that can follow it.
 */
class Automaton {
  readonly #tokens: readonly string[];
  readonly #sampleCharacters: readonly string[];
  /**
   * For each state, the bit set of the sample characters that it matches. See
   * {@link #characterMaskOf}.
   */
  readonly #characterMasks: bigint[] = [];
  readonly #edges: Set<number>[] = [];
  /**
   * Edges that were added twice, as in `(a+)+`. Each round of such a loop can match in two ways.
   */
  readonly #duplicateEdges: [from: number, to: number][] = [];
  /**
   * The highest degree found so far. It serves as the result if the analysis has to be abandoned.
   */
  minDegree = 1;
  readonly #repeatMode: RepeatMode;
  /**
   * Whether a match can still fail after the automaton has reached a final state. That is the case
   * if an assertion contains or follows a repetition, or if a group must be repeated more than
   * twice.
   */
  #canFailLate = false;
  #hasRepeat = false;
  #tokenIndex = 0;
  #stepCount = 0;

  constructor(pattern: string, repeats: RepeatMode = 'twice') {
    this.#repeatMode = repeats;
    this.#tokens = pattern.match(REGEX_TOKEN) ?? [];
    this.#sampleCharacters = [...new Set([...SAMPLE_CHARACTERS, ...pattern, ...escapedMembers(pattern)])];
  }

  risk(): PatternRisk | undefined {
    const loopStates = this.#buildAutomaton();
    if (this.#isExponential(loopStates)) return 'exponential';
    return loopStates.some((from) => loopStates.some((to) => from !== to && this.#sharesText(from, to)))
      ? 'polynomial'
      : undefined;
  }

  /**
   * Returns the degree of the polynomial: the most loops in a row that one text can be split
   * between.
   */
  degree(): number {
    const loopStates = this.#buildAutomaton();
    if (this.#isExponential(loopStates)) return 1;
    // The degree of a loop depends on the degrees of the loops after it, so those must be computed
    // first. Later loops reach fewer states, so the loops are sorted by how many states they reach.
    const orderedLoops = loopStates.toReversed().map((from) => ({ from, reached: this.#reachableStates(from) }));
    orderedLoops.sort((a, b) => a.reached.size - b.reached.size);
    const degreesByLoop = new Map<number, number>();
    for (const { from, reached } of orderedLoops) {
      let maxDegree = 1;
      for (const [toState, degree] of degreesByLoop) {
        if (degree < maxDegree || !reached.has(toState)) continue;
        maxDegree = this.#sharesText(from, toState) ? degree + 1 : degree;
      }
      degreesByLoop.set(from, maxDegree);
      this.minDegree = Math.max(this.minDegree, maxDegree);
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
  #buildAutomaton(): readonly number[] {
    // Without `^`, a match may begin anywhere. That is modeled as a loop over any character before
    // the pattern.
    const startState = this.#addState(ANY_CHARACTER_MASK | TEXT_START_BIT);
    const wholePattern = this.#parseAlternatives();
    if (wholePattern.isNullable && !this.#canFailLate) return [];
    this.#addEdges(
      { first: [startState], last: [startState], isNullable: false },
      { first: [startState, ...wholePattern.first], last: [], isNullable: false },
    );
    if (this.#canFailLate) return this.#findLoopStates();
    // Reaching a final state means a match, which ends the backtracking. So those states are cut
    // off.
    for (const nextStates of this.#edges) for (const endState of wholePattern.last) nextStates.delete(endState);
    for (const endState of wholePattern.last) this.#edges[endState]?.clear();
    return this.#findLoopStates();
  }

  #parseAlternatives(): Fragment {
    let combinedFragment = this.#parseSequence();
    while (this.#tokens[this.#tokenIndex] === '|') {
      this.#tokenIndex++;
      const nextAlternative = this.#parseSequence();
      combinedFragment = {
        first: [...combinedFragment.first, ...nextAlternative.first],
        last: [...combinedFragment.last, ...nextAlternative.last],
        isNullable: combinedFragment.isNullable || nextAlternative.isNullable,
      };
    }
    return combinedFragment;
  }

  #parseSequence(): Fragment {
    let sequenceFragment = EMPTY_FRAGMENT;
    for (
      let token = this.#tokens[this.#tokenIndex];
      token !== undefined && token !== '|' && token !== ')';
      token = this.#tokens[this.#tokenIndex]
    ) {
      const firstState = this.#edges.length;
      const atomFragment = this.#parseAtom(token);
      sequenceFragment = this.#concatenate(sequenceFragment, this.#parseQuantifier(atomFragment, firstState));
    }
    return sequenceFragment;
  }

  #parseAtom(token: string): Fragment {
    this.#tokenIndex++;
    if (token.startsWith('(')) {
      const groupFragment = this.#parseAlternatives();
      this.#tokenIndex++;
      // A lookaround is modeled as a dead-end branch, which is tried each time the search gets
      // here.
      return /^\(\?<?[=!]/u.test(token) ? { ...this.#recordAssertion(), first: groupFragment.first } : groupFragment;
    }
    if (/^\\(?:[bBk]|[1-9])/u.test(token)) return this.#recordAssertion();
    const state = this.#addState(
      token === '^' ? TEXT_START_BIT : token === '$' ? TEXT_END_BIT : this.#characterMaskOf(token),
    );
    return { first: [state], last: [state], isNullable: false };
  }

  #recordAssertion(): Fragment {
    this.#canFailLate ||= this.#hasRepeat;
    return EMPTY_FRAGMENT;
  }

  /**
   * Applies the quantifier that follows a piece of the pattern, such as `+` or `{2,9}`, if there is
   * one. `firstState` is the index of the first state that belongs to that piece.
   */
  #parseQuantifier(part: Fragment, firstState: number): Fragment {
    const [, quantifierSign, minText = '', comma, maxText = ''] =
      /^(?:([*+?])|\{(\d+)(,?)(\d*)\})\??$/u.exec(this.#tokens[this.#tokenIndex] ?? '') ?? [];
    if (quantifierSign === undefined && minText === '') return part;
    this.#tokenIndex++;
    const isOptional =
      part.isNullable ||
      quantifierSign === '*' ||
      quantifierSign === '?' ||
      (quantifierSign === undefined && Number(minText) === 0);
    const maxRepeats =
      quantifierSign === '?'
        ? 1
        : quantifierSign !== undefined || (comma !== '' && maxText === '')
          ? Infinity
          : Number(comma === '' ? minText : maxText);
    if (maxRepeats === 0) return EMPTY_FRAGMENT;
    if (maxRepeats === 1) return { ...part, isNullable: isOptional };
    const isSingleState = this.#edges.length === firstState + 1 && !part.isNullable;
    this.#hasRepeat = true;
    const isGroup = this.#tokens[this.#tokenIndex - 2] === ')';
    const isGroupLoop = this.#repeatMode === 'groupLoops' && maxRepeats > 2 && isGroup;
    this.#canFailLate ||= isGroup && Number(minText) > 2;
    if (maxRepeats === Infinity || isGroupLoop || (maxRepeats > MAX_NON_LOOP_REPEATS && !isSingleState)) {
      this.#addEdges(part, part);
      return { ...part, isNullable: isOptional };
    }
    const copiedFragment = this.#copyFragment(part, firstState);
    const secondRepeat = { ...copiedFragment, isNullable: copiedFragment.isNullable || comma !== '' };
    return { ...this.#concatenate(part, secondRepeat), isNullable: isOptional };
  }

  #concatenate(left: Fragment, right: Fragment): Fragment {
    this.#addEdges(left, right);
    return {
      first: left.isNullable ? [...left.first, ...right.first] : left.first,
      last: right.isNullable ? [...left.last, ...right.last] : right.last,
      isNullable: left.isNullable && right.isNullable,
    };
  }

  #addEdges({ last }: Fragment, { first }: Fragment): void {
    for (const fromState of last) {
      for (const toState of first) {
        if (this.#edges[fromState]?.has(toState) === true) this.#duplicateEdges.push([fromState, toState]);
        this.#edges[fromState]?.add(toState);
        this.#countStep();
      }
    }
  }

  #addState(characters: bigint): number {
    if (this.#edges.length === MAX_AUTOMATON_STATES) throw new TooLarge();
    this.#characterMasks.push(characters);
    return this.#edges.push(new Set()) - 1;
  }

  /**
   * Duplicates a piece of the pattern, and returns the copy. The piece consists of all states from
   * index `firstState` on.
   */
  #copyFragment({ first, last, isNullable }: Fragment, firstState: number): Fragment {
    const stateOffset = this.#edges.length - firstState;
    for (let state = firstState; state < firstState + stateOffset; state++)
      this.#addState(this.#characterMasks[state] as bigint);
    for (let state = firstState; state < firstState + stateOffset; state++)
      for (const toState of this.#edges[state] ?? []) this.#edges[state + stateOffset]?.add(toState + stateOffset);
    const shiftStates = (states: readonly number[]): number[] => states.map((state) => state + stateOffset);
    return { first: shiftStates(first), last: shiftStates(last), isNullable };
  }

  /** Returns a bit set of the sample characters that a character, an escape or a class matches. */
  #characterMaskOf(token: string): bigint {
    const tokenRegExp = new RegExp(`^${token}$`, 'u');
    return this.#sampleCharacters.reduce(
      (bits, sample, index) => (tokenRegExp.test(sample) ? bits | (FIRST_SAMPLE_BIT << BigInt(index)) : bits),
      0n,
    );
  }

  #findLoopStates(): readonly number[] {
    return this.#edges.flatMap((_, state) => (this.#canReachGoal([state], ([at]) => at === state) ? [state] : []));
  }

  #reachableStates(from: number): ReadonlySet<number> {
    const reachedStates = new Set([from]);
    for (const state of reachedStates) for (const nextState of this.#edges[state] ?? []) reachedStates.add(nextState);
    return reachedStates;
  }

  /**
   * Whether one text can lead from a state back to itself along two different paths. If so, the
   * backtracking takes exponential time.
   */
  #hasTwoWays(state: number): boolean {
    const isBackAtStart = (states: readonly number[]): boolean => states.every((other) => other === state);
    return this.#canReachGoal(
      [state, state],
      (states) => states[0] !== states[1] && this.#canReachGoal(states, isBackAtStart),
    );
  }

  /**
   * Whether one text can loop at `from`, lead from `from` to `to`, and also loop at `to`. If so, a
   * repetition of that text can be split between the two loops at many positions, and the
   * backtracking takes polynomial time.
   */
  #sharesText(from: number, to: number): boolean {
    return this.#canReachGoal([from, from, to], ([a, b, c]) => a === from && b === to && c === to);
  }

  /**
   * Searches the product automaton: follows the same text from each of the `start` states at once,
   * and returns whether that can lead to a combination of states that satisfies `isGoal`.
   */
  #canReachGoal(start: readonly number[], isGoal: (states: readonly number[]) => boolean): boolean {
    const seenStateKeys = new Set<string>();
    const pendingCombinations = [start];
    for (let states = pendingCombinations.pop(); states !== undefined; states = pendingCombinations.pop()) {
      for (const nextStates of this.#successors(states)) {
        this.#countStep();
        if (isGoal(nextStates)) return true;
        const key = nextStates.join();
        if (!seenStateKeys.has(key)) pendingCombinations.push(nextStates);
        seenStateKeys.add(key);
      }
    }
    return false;
  }

  /** Returns every combination of next states that a single character can lead to from `states`. */
  #successors(states: readonly number[]): readonly (readonly number[])[] {
    let transitions: { readonly to: readonly number[]; readonly characters: bigint }[] = [{ to: [], characters: -1n }];
    for (const state of states) {
      transitions = transitions.flatMap(({ to, characters }) =>
        [...(this.#edges[state] ?? [])].flatMap((next) => {
          const commonCharacters = characters & (this.#characterMasks[next] as bigint);
          return commonCharacters === 0n ? [] : [{ to: [...to, next], characters: commonCharacters }];
        }),
      );
    }
    return transitions.map(({ to }) => to);
  }

  #countStep(): void {
    if (++this.#stepCount > MAX_SEARCH_STEPS) throw new TooLarge();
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
  const propertyEscapes = escapes.filter((text) => text.startsWith('\\p'));
  const overlapPatterns = propertyEscapes.flatMap((one, at) =>
    propertyEscapes.slice(0, at).map((other) => `(?=${one})${other}`),
  );
  const allCharacters = Array.from({ length: SAMPLED_CODE_POINTS }, (_, code) => String.fromCodePoint(code)).join('');
  return [...escapes, ...overlapPatterns].flatMap((text) => new RegExp(text, 'u').exec(allCharacters)?.[0] ?? []);
}

const SAMPLED_CODE_POINTS = 0x2_0001;

/**
 * Splits a pattern into tokens: group openers, classes, escapes, quantifiers and single characters.
 */
const REGEX_TOKEN =
  /\((?:\?(?:<?[=!]|<[^>]*>|[a-z-]*:))?|\[(?:\\.|[^\]\\])*\]|\\(?:u\{[^}]*\}|u[dD][89abAB]..\\u[dD][c-fC-F]..|u....|x..|c.|[pP]\{[^}]*\}|k<[^>]*>|[1-9]\d*|.)|(?:[*+?]|\{\d+,?\d*\})\??|./gsu;

/**
 * The bits of a character set: the start of the text, its end, and then one bit for each sample.
 */
const TEXT_START_BIT = 1n;
const TEXT_END_BIT = 2n;
const FIRST_SAMPLE_BIT = 4n;
const ANY_CHARACTER_MASK = ~(TEXT_START_BIT | TEXT_END_BIT);

/** Sample characters that are enough to tell the common character classes apart. */
const SAMPLE_CHARACTERS = `${String.fromCharCode(...Array(128).keys())}éßЖλ٣中あ\u00a0\u0301\u2028😀`;

const MAX_NON_LOOP_REPEATS = 10;
const MAX_AUTOMATON_STATES = 200;
const MAX_SEARCH_STEPS = 200_000;
