import { createHash } from 'node:crypto';
import { Deferred } from '../../src/base/util/wait.ts';

/** The default `callCreditBytes`: the flow-control window with which a stream begins. */
export const INITIAL_WINDOW_BYTES: number = 256 * 1024;
/** The default `connectionCreditBytes`: what the streams of a connection can borrow together. */
export const MAX_BORROWED_BYTES: number = 4 * 1024 * 1024;
/**
 * One-way latencies for the test network. That network carries only 512 KiB in each round trip,
 * which is too little for a window to reach its limit. So the tests connect over a long link, whose
 * round trip the connection remembers, and shorten the link before the stream begins.
 */
export const LATENCY_MS = { connecting: 50, streaming: 2 } as const;
/** Without its limit, the window would grow to about twice this size. */
const STALL_AFTER_BYTES = 6 * 1024 * 1024;

/**
 * Both ends of a stream whose reader first keeps up, so that the flow-control window grows, and
 * then stalls. The producer has no end until {@link finish} is called.
 */
export class StalledStream {
  producedBytes = 0;
  readBytes = 0;
  hasStalled = false;
  readonly #produced = createHash('sha256');
  readonly #read = createHash('sha256');
  readonly #resumed = new Deferred<void>();
  #isFinishing = false;

  /** How far the producer is ahead of the reader. */
  get aheadBytes(): number {
    return this.producedBytes - this.readBytes;
  }

  /** Whether the reader got exactly the bytes that were produced. */
  get isIntact(): boolean {
    return this.#produced.copy().digest().equals(this.#read.copy().digest());
  }

  /** Yields numbered chunks of text, and `last` after {@link finish}. */
  async *produce(chunkOf: (index: number) => string, last = 'end'): AsyncGenerator<Buffer> {
    for (let index = 0; !this.#isFinishing; index++) {
      // Without flow control, the test must fail and not use up the memory.
      if (this.producedBytes > 2 ** 28) throw new Error('The producer was never slowed down');
      yield this.#count(chunkOf(index));
    }
    yield this.#count(last);
  }

  /** Reads the stream to its end, with one stall that lasts until {@link finish}. */
  async read(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    for await (const chunk of chunks) {
      this.readBytes += chunk.length;
      this.#read.update(chunk);
      if (this.readBytes < STALL_AFTER_BYTES) continue;
      this.hasStalled = true;
      await this.#resumed.promise;
    }
  }

  /** Lets the reader continue, and the producer end. */
  finish(): void {
    this.#isFinishing = true;
    this.#resumed.resolve();
  }

  #count(text: string): Buffer {
    const chunk = Buffer.from(text);
    this.producedBytes += chunk.length;
    this.#produced.update(chunk);
    return chunk;
  }
}
