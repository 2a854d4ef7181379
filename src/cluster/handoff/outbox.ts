import { type Standing, wantsKeys } from './standing.ts';

/**
 * Decides when to send the local ownership status to one peer: when the status has changed in a way
 * that matters to the peer, and again with backoff after a failure. At most one request is in
 * flight.
 */
export class Outbox {
  #last: Standing | undefined;
  #inFlight: Standing | undefined;
  #isOutdated = false;
  #failures = 0;
  #retryAt = Number.NEGATIVE_INFINITY;

  /** Forces a request even if nothing has changed, to get the peer's status in the response. */
  refresh(): void {
    this.#isOutdated = true;
  }

  /**
   * Returns the time at which to send `next`, or Infinity if there is no need to send it.
   *
   * @param isAwaited whether the local worker is waiting for the peer. The peer reports its changes
   * unasked, so the periodic request in this case only checks that it is still alive.
   * @param isPeersKey whether a key is moving to the peer, which therefore waits for its release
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

  /**
   * Records a status that was sent in a response. It counts as delivered, because the peer repeats
   * its request if the response is lost.
   */
  noteResponse(standing: Standing): void {
    this.#last = standing;
    this.#retryAt = Number.NEGATIVE_INFINITY;
  }

  /** Ends the request in flight, and returns the status that it carried. */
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
  // The local worker has a new query for the peer.
  if (next.question !== 0 && next.question !== last.question) return true;
  // The local worker has a new or more complete answer to the peer's query.
  if (next.answers !== 0 && (next.answers !== last.answers || (next.hasReleased && !last.hasReleased))) return true;
  // What remains is the release of keys whose handlers were still running. That matters if it was
  // the last such key, or if the key moves to this peer.
  if (last.busy.length === 0) return false;
  const busy = new Set(next.busy);
  return busy.size === 0 || last.busy.some((hash) => !busy.has(hash) && isItsKey(hash));
}

const FIRST_RETRY_MS = 100;
const REMINDER_MS = 2_000;
