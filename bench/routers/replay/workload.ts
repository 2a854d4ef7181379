// What a replay plays: users with their requests, and the servers that they share.
// A request has two forms: blocks for a server's cache, and a body for a router.
import { createRandom } from '../text.ts';
import type { Api } from './apis.ts';

export interface Workload {
  readonly serverCount: number;
  readonly server: ServerSettings;
  /** How many times as long each step takes at the last server. Default 1. */
  readonly lastSlowdown?: number | undefined;
  readonly users: readonly User[];
}

export interface ServerSettings {
  readonly slots: number;
  readonly cacheTokens: number;
  /** Added to a step for each prompt token that is not cached. */
  readonly prefillMs: number;
}

export interface User {
  readonly startMs: number;
  readonly turns: readonly Turn[];
}

export interface Turn {
  readonly api: Api;
  readonly prompt: readonly Block[];
  /** What the response adds to the cache. */
  readonly written: readonly Block[];
  readonly outputTokens: number;
  /** From the end of the response to the user's next turn. */
  readonly pauseMs: number;
  /** Built on demand, because the bodies of a workload add up to hundreds of megabytes. */
  toBody(): object;
}

/** The unit of a prefix cache. */
export interface Block {
  readonly id: number;
  readonly tokens: number;
}

export const BLOCK_TOKENS = 512;

/** About `length` letters and spaces, up to 200,000, with a beginning that only this id has. */
export function toText(id: number, length: number): string {
  const from = (id * 7_919) % (LETTERS.length / 2);
  return `${(Math.imul(id + 1, 0x9e3779b1) >>> 0).toString(36)} ${LETTERS.slice(from, from + Math.max(0, length - 8))}`;
}

const ALPHABET = 'etaoinshrdlucmfw   ';
const LETTERS = Array.from({ length: 400_000 }, createRandom(1))
  .map((share) => ALPHABET[Math.floor(share * ALPHABET.length)])
  .join('');
