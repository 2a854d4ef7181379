/**
 * Large responses and events that clients have yet to read. Above the limit the oldest are dropped, so that stalled clients cannot lock out
 * the others.
 */
export class BufferedResponses<TResponse> {
  readonly #limitBytes: number;
  readonly #drop: (response: TResponse) => void;
  /** Oldest first. */
  readonly #bytesOf = new Map<TResponse, number>();
  #bytes = 0;

  constructor(limitBytes: number, drop: (response: TResponse) => void) {
    this.#limitBytes = limitBytes;
    this.#drop = drop;
  }

  /** Notes how much of a response is unread from now on: 0 when it was read, or its client has left. */
  hold(response: TResponse, bytes: number): void {
    this.#bytes -= this.#bytesOf.get(response) ?? 0;
    this.#bytesOf.delete(response);
    if (bytes <= SMALL_BYTES) return;
    this.#bytesOf.set(response, bytes);
    this.#bytes += bytes;
    for (const oldest of this.#bytesOf.keys()) {
      if (this.#bytes <= this.#limitBytes || oldest === response) return;
      this.hold(oldest, 0);
      this.#drop(oldest);
    }
  }
}

/** About what a connection takes anyway. */
const SMALL_BYTES = 65_536;
