import { type OwnershipStatus, wantsKeys } from './ownership-status.ts';

/**
 * Decides when to send the local ownership status to one peer: when the status has changed in a way
 * that matters to the peer, and again with backoff after a failure. At most one request is in
 * flight.
 */
export class SendSchedule {
  #lastSentStatus: OwnershipStatus | undefined;
  #statusInFlight: OwnershipStatus | undefined;
  #mustResend = false;
  #failureCount = 0;
  #retryAt = Number.NEGATIVE_INFINITY;

  /** Forces a request even if nothing has changed, to get the peer's status in the response. */
  forceResend(): void {
    this.#mustResend = true;
  }

  /**
   * Returns the time at which to send `next`, or Infinity if there is no need to send it.
   *
   * @param isAwaited whether the local worker is waiting for the peer. The peer reports its changes
   * unasked, so the periodic request in this case only checks that it is still alive.
   * @param isPeersKey whether a key is moving to the peer, which therefore waits for its release
   */
  dueAt(next: OwnershipStatus, isAwaited: boolean, isPeersKey: (hash: number) => boolean): number {
    const lastSentStatus = this.#lastSentStatus;
    if (this.#statusInFlight) return Number.POSITIVE_INFINITY;
    const hasChanged =
      lastSentStatus === undefined ? next.phase !== 'idle' : isRelevantChange(next, lastSentStatus, isPeersKey);
    if (hasChanged || this.#mustResend) return this.#retryAt;
    return isAwaited && lastSentStatus ? lastSentStatus.sentAt + KEEPALIVE_MS : Number.POSITIVE_INFINITY;
  }

  recordRequest(status: OwnershipStatus): void {
    this.#lastSentStatus = status;
    this.#statusInFlight = status;
    this.#mustResend = false;
  }

  /**
   * Records a status that was sent in a response. It counts as delivered, because the peer repeats
   * its request if the response is lost.
   */
  recordResponse(status: OwnershipStatus): void {
    this.#lastSentStatus = status;
    this.#retryAt = Number.NEGATIVE_INFINITY;
  }

  /** Ends the request in flight, and returns the status that it carried. */
  finishRequest(hasFailed: boolean, now: number): OwnershipStatus | undefined {
    const request = this.#statusInFlight;
    this.#statusInFlight = undefined;
    this.#mustResend ||= hasFailed;
    this.#retryAt = hasFailed ? now + Math.min(FIRST_RETRY_MS * 2 ** this.#failureCount, KEEPALIVE_MS) : now;
    this.#failureCount = hasFailed ? this.#failureCount + 1 : 0;
    return request;
  }
}

function isRelevantChange(
  next: OwnershipStatus,
  last: OwnershipStatus,
  isPeersKey: (hash: number) => boolean,
): boolean {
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
  // The only other relevant change is in `busy`, the keys that the local worker has lost but is
  // still using. Tell the peer when that list becomes empty, or when a key that moves to this peer
  // drops out of it.
  if (last.busy.length === 0) return false;
  const busyKeys = new Set(next.busy);
  return busyKeys.size === 0 || last.busy.some((hash) => !busyKeys.has(hash) && isPeersKey(hash));
}

const FIRST_RETRY_MS = 100;
const KEEPALIVE_MS = 2_000;
