// Repeatable text for prompts and answers. A token is four characters.
export type Random = () => number;

export interface Message {
  readonly role: string;
  readonly content: string;
}

export const TOKEN_LENGTH = 4;
const VOCABULARY = 36 ** 3;

/** The tokens of every answer count up, so that a client sees a lost or repeated one. */
export function token(index: number): string {
  return ` ${index.toString(36).padStart(3, '0')}`;
}

/** Returns a token that encodes a time, so that a client can tell how late the token arrives. */
export function timeToken(nowMs: number): string {
  return token(Math.floor(nowMs / TIME_UNIT_MS) % VOCABULARY);
}

/**
 * Returns the age in ms of a token from {@link timeToken}. The times repeat after almost eight
 * minutes.
 */
export function ageOfToken(text: string, nowMs: number): number {
  return ((Math.floor(nowMs / TIME_UNIT_MS) - Number.parseInt(text, 36)) % VOCABULARY) * TIME_UNIT_MS;
}

const TIME_UNIT_MS = 10;
const ALL_TOKENS = Array.from({ length: VOCABULARY }, (_, index) => token(index)).join('');

export function isCountingUp(answer: string): boolean {
  return ALL_TOKENS.startsWith(answer);
}

/** About `tokens` tokens, with a beginning that other texts are unlikely to share. */
export function prose(random: Random, tokens: number): string {
  const beginning = token(Math.floor(random() * VOCABULARY)) + token(Math.floor(random() * VOCABULARY));
  const from = TOKEN_LENGTH * Math.floor(random() * 40_000);
  return beginning + ALL_TOKENS.slice(from, from + TOKEN_LENGTH * tokens);
}

/** Numbers in [0, 1), the same for the same seed (Mulberry32). */
export function createRandom(seed: number): Random {
  let state = seed;
  return () => {
    state = (state + 0x6d2b79f5) | 0;
    const a = Math.imul(state ^ (state >>> 15), 1 | state);
    const b = (a + Math.imul(a ^ (a >>> 7), 61 | a)) ^ a;
    return ((b ^ (b >>> 14)) >>> 0) / 2 ** 32;
  };
}

export function logNormal(
  random: Random,
  { median, sigma, max }: { median: number; sigma: number; max: number },
): number {
  const normal = Math.sqrt(-2 * Math.log(1 - random())) * Math.cos(2 * Math.PI * random());
  return Math.min(max, Math.ceil(median * Math.exp(sigma * normal)));
}
