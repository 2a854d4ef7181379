import { type Standing, wantsKeys } from './standing.ts';

/**
 * Decides when a peer is sent a standing: one at a time, when it has news, and again after a
 * failure.
 */
export class Outbox {
  #last: Standing | undefined;
  #inFlight: Standing | undefined;
  #isOutdated = false;
  #failures = 0;
  #retryAt = Number.NEGATIVE_INFINITY;

  /** Has the next standing sent even without news, for the sake of its response. */
  refresh(): void {
    this.#isOutdated = true;
  }

  /**
   * Returns when to send `next`. A peer that `isAwaited` sends its news by itself, and is reminded
   * only to learn that it is still there. `isItsKey` tells the keys that it waits for.
   */
  dueAt(next: Standing, isAwaited: boolean, isItsKey: (hash: number) => boolean): number {
    const last = this.#last;
    if (this.#inFlight) return Number.POSITIVE_INFINITY;
    const hasNews = last === undefined ? next.phase !== 'idle' : isNews(next, last, isItsKey);
    if (hasNews || this.#isOutdated) return this.#retryAt;
    return isAwaited && last ? last.sentAt + REMINDER_MS : Number.POSITIVE_INFINITY;
  }

  noteRequest(standing: Standing): void {
    this.#last = standing;
    this.#inFlight = standing;
    this.#isOutdated = false;
  }

  /** If a response is lost, the peer repeats its request. */
  noteResponse(standing: Standing): void {
    this.#last = standing;
    this.#retryAt = Number.NEGATIVE_INFINITY;
  }

  /** Returns the request that has ended. */
  noteEnd(hasFailed: boolean, now: number): Standing | undefined {
    const request = this.#inFlight;
    this.#inFlight = undefined;
    this.#isOutdated ||= hasFailed;
    this.#retryAt = hasFailed ? now + Math.min(FIRST_RETRY_MS * 2 ** this.#failures, REMINDER_MS) : now;
    this.#failures = hasFailed ? this.#failures + 1 : 0;
    return request;
  }
}

function isNews(next: Standing, last: Standing, isItsKey: (hash: number) => boolean): boolean {
  if (
    next.claims !== last.claims ||
    wantsKeys(next.phase) !== wantsKeys(last.phase) ||
    next.stoodInAt !== last.stoodInAt
  )
    return true;
  if (next.question !== 0 && next.question !== last.question) return true;
  if (next.answers !== 0 && (next.answers !== last.answers || (next.hasReleased && !last.hasReleased))) return true;
  if (last.busy.length === 0) return false;
  const busy = new Set(next.busy);
  return busy.size === 0 || last.busy.some((hash) => !busy.has(hash) && isItsKey(hash));
}

const FIRST_RETRY_MS = 100;
const REMINDER_MS = 2_000;
