import type { ReceiveCredit } from './receive-credit.ts';

/**
 * Receive window auto-tuning for one stream, as in TCP (Fisk and Feng, "Dynamic Right-Sizing in
 * TCP") and quic-go. A stream moves at most one window in each round trip, so a fixed window limits
 * its rate on a long link.
 *
 * The window grows to twice what the application reads in one round trip. While the window is the
 * limit, it therefore doubles in each round trip, which keeps up with the sender's slow start. Once
 * the link or the reader is the limit, the window stops growing. It never shrinks, because credit
 * that was granted cannot be taken back.
 *
 * The bytes beyond `callCreditBytes` are borrowed from {@link ReceiveCredit}, which limits them.
 */
export class WindowGrowth {
  readonly #credit: ReceiveCredit;
  #borrowedBytes = 0;
  #exemptBytes = 0;
  /** When the present measurement began, and how much the application has read since. */
  #startedAt = Number.NEGATIVE_INFINITY;
  #readBytes = 0;

  constructor(credit: ReceiveCredit) {
    this.#credit = credit;
  }

  /**
   * Returns by how many bytes the window grows. Call this before each grant of credit, with the
   * number of bytes that were read since the previous grant.
   */
  grow(readBytes: number): number {
    const credit = this.#credit;
    const { now, roundTripMs, settings } = credit;
    if (settings.isCallCreditFixed || roundTripMs === undefined) return 0;
    const elapsedMs = now - this.#startedAt;
    this.#readBytes += readBytes;
    const bytesPerRoundTrip = elapsedMs > roundTripMs ? (this.#readBytes * roundTripMs) / elapsedMs : this.#readBytes;
    if (elapsedMs >= roundTripMs) {
      this.#startedAt = now;
      this.#readBytes = 0;
    }
    // The target is a usable window of twice the bytes read per round trip. The receiver grants
    // credit in batches, so up to half of the initial window is unavailable to the sender. The
    // stream needs to borrow the target minus the other, usable half.
    const wantedBytes = Math.floor(2 * bytesPerRoundTrip - settings.callCreditBytes / 2);
    const lentBytes = credit.lend(wantedBytes - this.#borrowedBytes);
    this.#borrowedBytes += lentBytes;
    return lentBytes;
  }

  /**
   * Exempts those of the stream's `unreadBytes` from the connection's window that fit only because
   * the stream's window has grown.
   */
  updateExemption(unreadBytes: number): void {
    const exemptBytes = this.#borrowedPartOf(unreadBytes);
    const addedBytes = exemptBytes - this.#exemptBytes;
    this.#exemptBytes = exemptBytes;
    if (addedBytes !== 0) this.#credit.exempt(addedBytes);
  }

  /**
   * Gives back the borrowed bytes after the stream has ended, except for those that its
   * `unreadBytes` still occupy.
   */
  repay(unreadBytes: number): void {
    const keptBytes = this.#borrowedPartOf(unreadBytes);
    this.#credit.repay(this.#borrowedBytes - keptBytes);
    this.#borrowedBytes = keptBytes;
  }

  #borrowedPartOf(unreadBytes: number): number {
    return Math.min(this.#borrowedBytes, Math.max(0, unreadBytes - this.#credit.settings.callCreditBytes));
  }
}
