import type { Clock } from '../../base/interfaces/environment.ts';
import { maxOutputBytes } from '../../rpc/server/server-options.ts';
import { STALL_TIMEOUT_MS } from './request-memory.ts';

/**
 * Limits the memory of large responses and events that slow clients have not read yet. The rules
 * are the same as in an RPC server. Above `maxBufferedBytes`, responses that have made no progress
 * for a minute are dropped. Far above that limit, the responses that have waited longest are
 * dropped without that delay.
 */
export class BufferedResponses<TResponse> {
  readonly #limitBytes: number;
  readonly #clock: Pick<Clock, 'now'>;
  readonly #dropResponse: (response: TResponse) => void;
  /** The unread responses, ordered by the time of their last progress, oldest first. */
  readonly #unreadResponses = new Map<TResponse, { readonly bytes: number; readonly since: number }>();
  #bufferedBytes = 0;

  constructor(limitBytes: number, clock: Pick<Clock, 'now'>, drop: (response: TResponse) => void) {
    this.#limitBytes = limitBytes;
    this.#clock = clock;
    this.#dropResponse = drop;
  }

  /**
   * Records that a response has made progress, and how much memory it now holds. Pass 0 when the
   * response has been read or its client has disconnected. If the total is over the limit, drops
   * other responses.
   */
  hold(response: TResponse, bytes: number): void {
    this.#bufferedBytes -= this.#unreadResponses.get(response)?.bytes ?? 0;
    this.#unreadResponses.delete(response);
    if (bytes <= MAX_UNTRACKED_BYTES) return;
    const now = this.#clock.now();
    this.#unreadResponses.set(response, { bytes, since: now });
    this.#bufferedBytes += bytes;
    for (const [oldestResponse, { since }] of this.#unreadResponses) {
      const allowedBytes = now - since >= STALL_TIMEOUT_MS ? this.#limitBytes : maxOutputBytes(this.#limitBytes);
      if (this.#bufferedBytes <= allowedBytes || oldestResponse === response) return;
      this.hold(oldestResponse, 0);
      this.#dropResponse(oldestResponse);
    }
  }
}

/**
 * Responses up to this size are not counted, because a connection takes about this much memory
 * anyway.
 */
const MAX_UNTRACKED_BYTES = 65_536;
