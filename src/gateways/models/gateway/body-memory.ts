import type { Readable } from 'node:stream';
import { getHeapStatistics } from 'node:v8';
import type { Runtime } from '../../../rpc/runtime.ts';
import { decompress, readBody, tooLargeError } from '../../http/request-bodies.ts';
import { RequestMemory } from '../../http/request-memory.ts';

/** The body of a request as it arrives. */
export interface IncomingBody {
  readonly chunks: AsyncIterable<Uint8Array>;
  /** The request's `Content-Length`, if it has one. */
  readonly length: number | undefined;
  /** The request's `Content-Encoding`, if the body is to be decoded. */
  readonly encoding: string | undefined;
  /** The stream behind `chunks`, if they come from one. */
  readonly buffer?: Pick<Readable, 'read' | 'readableLength'>;
  /** Set if the client sends the body only when it is asked to. */
  readonly invite?: (() => void) | undefined;
}

/**
 * The memory for the bodies of a gateway's requests, which it keeps until they have ended. Small
 * bodies, large ones, and the beginnings of those of unknown size each have a budget of their own,
 * so that a chat never waits for uploads. Each budget is an eighth of the heap's limit, and at most
 * half of `maxBufferedBytes`.
 */
export class BodyMemory {
  /**
   * The most JSON that is parsed at once. As text and as values, it can take four times its size.
   */
  readonly maxParsedBytes: number;
  readonly #small: RequestMemory;
  readonly #large: RequestMemory;
  /**
   * Counts the first MiB of each body without a length while it is read, because it may turn out
   * small.
   */
  readonly #undecided: RequestMemory;
  readonly #maxBodyBytes: number;
  readonly #runtime: Runtime;

  constructor(runtime: Runtime, limits: { readonly maxBodyBytes: number; readonly maxBufferedBytes: number }) {
    this.maxParsedBytes = Math.floor(getHeapStatistics().heap_size_limit / 8);
    const budgetBytes = Math.min(this.maxParsedBytes, limits.maxBufferedBytes / 2);
    this.#small = new RequestMemory(budgetBytes, runtime.clock);
    this.#large = new RequestMemory(budgetBytes, runtime.clock);
    this.#undecided = new RequestMemory(budgetBytes, runtime.clock);
    this.#maxBodyBytes = limits.maxBodyBytes;
    this.#runtime = runtime;
  }

  /**
   * Reads a body, which counts until {@link release}. `signal` aborts when the client leaves.
   * @throws RpcError
   */
  async read(incoming: IncomingBody, signal: AbortSignal): Promise<Buffer> {
    const { chunks, length, encoding } = incoming;
    if (length !== undefined && length > this.#maxBodyBytes) throw tooLargeError(this.#maxBodyBytes);
    incoming.invite?.();
    const reading = length === undefined ? this.#unknownLength() : this.#budgetFor(length);
    const limits = { maxBodyBytes: this.#maxBodyBytes, memory: reading, runtime: this.#runtime, length };
    const arrived = await this.#takeArrived(incoming);
    if (arrived !== undefined) await reading.addPending(signal, arrived.length);
    const sent = arrived ?? (await readBody(chunks, signal, limits));
    // A gzip file ends with the size of its content.
    const size = /gzip/iu.test(encoding ?? '') && sent.length >= 4 ? sent.readUInt32LE(sent.length - 4) : sent.length;
    const memory = this.#budgetFor(size);
    const { body } = await memory.activate(signal, () => {
      const body = decompress(sent, encoding, this.#maxBodyBytes);
      return { body, memoryBytes: body.length + REQUEST_BYTES };
    });
    for (const other of [this.#small, this.#large, this.#undecided]) if (other !== memory) other.release(signal);
    return body;
  }

  /** The request has ended. Idempotent. */
  release(signal: AbortSignal): void {
    this.#small.release(signal);
    this.#large.release(signal);
    this.#undecided.release(signal);
  }

  /**
   * Returns a body that came together with its headers, and so needs neither an iterator nor a
   * timeout.
   */
  async #takeArrived({ buffer, length }: IncomingBody): Promise<Buffer | undefined> {
    if (buffer === undefined || !length) return undefined;
    // `node:http` announces a request before it parses the rest of the same packet.
    await undefined;
    return buffer.readableLength === length ? (buffer.read(length) as Buffer) : undefined;
  }

  #unknownLength(): Pick<RequestMemory, 'addPending' | 'release'> {
    let total = 0;
    return {
      addPending: (signal, bytes) => {
        total += bytes;
        return (total <= SMALL_BYTES ? this.#undecided : this.#large).addPending(signal, bytes);
      },
      release: (signal) => this.release(signal),
    };
  }

  #budgetFor(bytes: number): RequestMemory {
    return bytes <= SMALL_BYTES ? this.#small : this.#large;
  }
}

const SMALL_BYTES = 1024 * 1024;
/** What a request takes besides its body. */
const REQUEST_BYTES = 1_024;
