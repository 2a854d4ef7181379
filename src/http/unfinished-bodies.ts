import { ByteWriter } from '../util/byte-writer.ts';

/** The bodies that a gateway is receiving. Above a limit for all together the oldest are dropped: if new ones were refused, stalled clients could lock out all others. */
export class UnfinishedBodies {
  readonly #limitBytes: number;
  /** By their requests, oldest first. */
  readonly #writers = new Map<object, ByteWriter>();
  #bytes = 0;

  constructor(maxBodyBytes: number) {
    this.#limitBytes = Math.max(LIMIT_BYTES, maxBodyBytes * MIN_BODIES);
  }

  begin(request: object): void {
    this.#writers.set(request, new ByteWriter(256));
  }

  /** Keeps the next bytes of a body, unless it was dropped. */
  add(request: object, chunk: Uint8Array): void {
    const writer = this.#writers.get(request);
    if (writer === undefined) return;
    writer.writeRaw(chunk);
    this.#bytes += chunk.length;
    while (this.#bytes > this.#limitBytes) this.take(this.#writers.keys().next().value as object);
  }

  /** Forgets a body and returns it; undefined when it was dropped. */
  take(request: object): Buffer | undefined {
    const bytes = this.#writers.get(request)?.view();
    this.#writers.delete(request);
    this.#bytes -= bytes?.length ?? 0;
    return bytes;
  }
}

const LIMIT_BYTES = 256 * 1024 * 1024;

/** So many of the largest size always fit. */
const MIN_BODIES = 64;
