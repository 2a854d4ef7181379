import { MOST_DEFERRED } from '../util/turns.ts';
import type { CallConnection } from './connection.ts';
import type { AnswerSize } from './expected-answers.ts';
import type { ServerLoad } from './method-table.ts';

/**
 * Lets the answers and items of an anonymous client take turns to be encoded. The client decides how many are ready at once, and each may take milliseconds.
 *
 * The size of an answer is unknown until it is encoded. So only a few wait without being counted as memory. Of the others, a random sample is encoded at once, and
 * the rest counts with the size of the latest one.
 */
export class WaitingAnswers {
  readonly #connection: CallConnection;
  readonly #load: ServerLoad;
  /** The state of a linear congruential generator. A client that knew it could make just the sampled answers small. */
  #random: number;

  constructor(connection: CallConnection, load: ServerLoad) {
    this.#connection = connection;
    this.#load = load;
    this.#random = connection.clock.now() * 1_000_000;
  }

  /** An answer is ready while the connection rests. If it may wait, returns what to call when its turn has come. */
  add({ lastBytes }: AnswerSize): (() => void) | undefined {
    const isCounted = this.#load.waitingAnswers >= MOST_UNCOUNTED;
    if (isCounted && this.#isSampled()) return undefined;
    const bytes = isCounted ? lastBytes : 0;
    this.#count(1, bytes);
    return () => this.#count(-1, -bytes);
  }

  #isSampled(): boolean {
    this.#random = Math.imul(this.#random, 1_664_525) + 1_013_904_223;
    return this.#random >>> 0 < 2 ** 32 * SAMPLED_SHARE;
  }

  #count(answers: number, bytes: number): void {
    const { memory, sending } = this.#connection;
    this.#load.waitingAnswers += answers;
    sending.waitingBytes += bytes;
    memory.add(bytes);
  }
}

/** For the whole server. So a few huge answers to one user of a gateway do not use up the share of all its users. */
const MOST_UNCOUNTED = 2 * MOST_DEFERRED;
const SAMPLED_SHARE = 1 / 32;
