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
  readonly #drop: (response: TResponse) => void;
  /** The unread responses, ordered by the time of their last progress, oldest first. */
  readonly #unread = new Map<TResponse, { readonly bytes: number; readonly since: number }>();
  #bytes = 0;

  constructor(limitBytes: number, clock: Pick<Clock, 'now'>, drop: (response: TResponse) => void) {
    this.#limitBytes = limitBytes;
    this.#clock = clock;
    this.#drop = drop;
  }

  /**
   * Records that a response has made progress, and how much memory it now holds. Pass 0 when the
   * response has been read or its client has disconnected. If the total is over the limit, drops
   * other responses.
   */
  hold(response: TResponse, bytes: number): void {
    this.#bytes -= this.#unread.get(response)?.bytes ?? 0;
    this.#unread.delete(response);
    if (bytes <= SMALL_BYTES) return;
    const now = this.#clock.now();
    this.#unread.set(response, { bytes, since: now });
    this.#bytes += bytes;
    for (const [oldest, { since }] of this.#unread) {
      const allowedBytes = now - since >= STALL_TIMEOUT_MS ? this.#limitBytes : maxOutputBytes(this.#limitBytes);
      if (this.#bytes <= allowedBytes || oldest === response) return;
      this.hold(oldest, 0);
      this.#drop(oldest);
    }
  }
}

/**
 * Responses up to this size are not counted, because a connection takes about this much memory
 * anyway.
 */
const SMALL_BYTES = 65_536;
