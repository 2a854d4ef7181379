import type { Clock } from '../../base/interfaces/environment.ts';
import { maxOutputBytes } from '../../rpc/server/server-options.ts';
import { STALL_TIMEOUT_MS } from './request-memory.ts';

/**
 * Large responses and events that clients have yet to read. As at a server, those that made no
 * progress for a minute are dropped above `maxBufferedBytes`, and far above it those that have
 * waited longest.
 */
export class BufferedResponses<TResponse> {
  readonly #limitBytes: number;
  readonly #clock: Pick<Clock, 'now'>;
  readonly #drop: (response: TResponse) => void;
  /** The one whose last progress is oldest comes first. */
  readonly #unread = new Map<TResponse, { readonly bytes: number; readonly since: number }>();
  #bytes = 0;

  constructor(limitBytes: number, clock: Pick<Clock, 'now'>, drop: (response: TResponse) => void) {
    this.#limitBytes = limitBytes;
    this.#clock = clock;
    this.#drop = drop;
  }

  /**
   * Notes that a response has made progress, and how much memory it holds from now on: 0 when it
   * was read, or its client has left.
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

/** About what a connection takes anyway. */
const SMALL_BYTES = 65_536;
