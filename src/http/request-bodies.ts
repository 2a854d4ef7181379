import { on } from 'node:events';
import type { IncomingMessage } from 'node:http';
import { RpcError } from '../errors/rpc-error.ts';
import { measureJson } from '../util/json-size.ts';
import { JobQueue, type Turns } from '../util/turns.ts';
import { keyTooLong, MAX_KEY_LENGTH } from '../wire/values/collisions.ts';
import { decodeUtf8 } from '../wire/values/text.ts';
import { HttpError } from './http-error.ts';
import type { SharedConnection } from './shared-connection.ts';
import { UnfinishedBodies } from './unfinished-bodies.ts';

/** A body that is being received. */
export interface RequestBody {
  /** Resolves with its bytes when all have come. */
  readonly size: Promise<number>;
  /** Forgets the body and returns it; undefined when it was dropped. */
  take(): Buffer | undefined;
  /** Stops counting it among the unfinished bodies of its connection. False when it was dropped. */
  leaveConnection(): boolean;
}

/** Who sends a body. */
export interface Sender {
  /** Aborts when the client has left. */
  readonly left: AbortSignal;
  /** Only over HTTP/2. */
  readonly shared?: { readonly connection: SharedConnection; readonly response: object } | undefined;
}

/** Receives and parses the bodies of a gateway, within limits on memory and time. */
export class RequestBodies {
  readonly #maxBytes: number;
  readonly #turns: Turns;
  readonly #unfinished: UnfinishedBodies;
  readonly #smallJobs: JobQueue;
  readonly #largeJobs: JobQueue;
  readonly #maxKeptBytes: number;
  /** What the parsed bodies of running calls take in memory, by the `left` of their senders. */
  readonly #kept = new Map<AbortSignal, number>();
  #keptBytes = 0;

  constructor(maxBytes: number, maxKeptBytes: number, turns: Turns) {
    this.#maxBytes = maxBytes;
    this.#maxKeptBytes = maxKeptBytes;
    this.#turns = turns;
    this.#unfinished = new UnfinishedBodies(maxBytes);
    this.#smallJobs = new JobQueue(turns);
    this.#largeJobs = new JobQueue(turns);
  }

  /** Where a request of this size waits to be converted, if it has a connection to itself: thousands of those can arrive in one turn. A tiny one need not. */
  jobsFor(bytes: number): JobQueue | undefined {
    if (bytes <= TINY_BYTES) return undefined;
    return bytes <= SMALL_BYTES ? this.#smallJobs : this.#largeJobs;
  }

  /** Begins to receive a body. It counts as memory until it is taken or {@link read}. */
  receive(chunks: Chunks, contentLength: string | undefined, connection?: SharedConnection): RequestBody {
    const body = {};
    this.#unfinished.begin(body, connection?.bodies);
    return {
      size: this.#collect(body, chunks, Number(contentLength)),
      take: () => this.#unfinished.take(body),
      leaveConnection: () => this.#unfinished.leaveConnection(body),
    };
  }

  /** Parses a body when it is complete and has its turn, and returns what `convert` makes of it. It counts as memory until {@link release}. @throws RpcError */
  async read<T>(body: RequestBody, sender: Sender, convert: (json: unknown) => Promise<T>): Promise<T> {
    const { left, shared } = sender;
    // A body counts as unfinished while it waits, which limits the memory of the queues.
    const job = async (): Promise<T> => {
      if (left.aborted) throw new RpcError('CANCELLED', 'The client left before its body was parsed');
      return convert(await this.#parse(body.take(), sender));
    };
    try {
      const size = await body.size;
      if (shared === undefined) return await (this.jobsFor(size)?.run(job) ?? job());
      if (size <= SMALL_BYTES) return await shared.connection.smallJobs.run(job);
      if (!body.leaveConnection()) throw droppedError();
      keepInConnection(shared, size);
      return await shared.connection.largeJobs.run(() => this.#largeJobs.run(job));
    } finally {
      body.take();
    }
  }

  /** A checked request takes `bytes`, which may be far more than its body has suggested. They count until {@link release}. @throws RpcError */
  keepRequest(bytes: number, { left, shared }: Sender): void {
    const moreBytes = bytes - (this.#kept.get(left) ?? 0);
    if (shared && moreBytes > SMALL_BYTES * VALUE_COST) keepInConnection(shared, moreBytes / 2);
    this.#keep(left, moreBytes);
  }

  /** The call of this sender has ended. Idempotent. */
  release(left: AbortSignal): void {
    this.#keptBytes -= this.#kept.get(left) ?? 0;
    this.#kept.delete(left);
  }

  /** A call keeps its request for as long as it runs, to send it again. Running calls are dear, so the new one is refused. @throws RpcError */
  #keep(left: AbortSignal, bytes: number): void {
    if (bytes <= UNCOUNTED_BYTES) return;
    const before = this.#kept.get(left) ?? 0;
    if (this.#keptBytes > before && this.#keptBytes + bytes > this.#maxKeptBytes) {
      const message = `The bodies of running calls take ${this.#keptBytes} bytes, and this one does not fit into the gateway's maxBufferedBytes: try again`;
      throw new RpcError('RESOURCE_EXHAUSTED', message, { retryAfterMs: 1_000 });
    }
    this.#kept.set(left, before + bytes);
    this.#keptBytes += bytes;
  }

  async #collect(body: object, chunks: Chunks, announcedBytes: number): Promise<number> {
    const limit = this.#maxBytes;
    const tooLarge = (): HttpError => new HttpError(413, 'RESOURCE_EXHAUSTED', { message: `The body has more than ${limit} bytes` });
    if (announcedBytes > limit) throw tooLarge();
    let size = 0;
    // Reads on above the limit: a client that still sends would not read the answer.
    for await (const chunk of chunks) {
      size += chunk.length;
      if (size <= limit) this.#unfinished.add(body, chunk);
    }
    if (size > limit) throw tooLarge();
    return size;
  }

  async #parse(bytes: Buffer | undefined, { left, shared }: Sender): Promise<unknown> {
    if (bytes === undefined) throw droppedError();
    const turns = this.#turns;
    const most = Math.max(this.#maxBytes, DEFAULT_MAX_BODY_BYTES) / VALUE_COST;
    const { containers, separators, keys, keyBytes, longNumbers } = await turns.step(() => measureJson(bytes, { most }));
    if (keyBytes > MAX_KEY_LENGTH) throw new RpcError('INVALID_ARGUMENT', `In the body, ${keyTooLong(keyBytes).message}`);
    // A key may need a new hidden class, so it counts once more.
    const values = containers + separators + keys;
    if (values + 2 * longNumbers > most)
      throw new HttpError(413, 'RESOURCE_EXHAUSTED', {
        message: 'The body has too many small values: send them in several requests, or raise maxBodyBytes',
      });
    // An empty object is two values, and 64 bytes in memory.
    if (shared && bytes.length > SMALL_BYTES) keepInConnection(shared, values * 32);
    // One character outside Latin-1 doubles the memory of a text.
    this.#keep(left, 2 * bytes.length + values * VALUE_COST);
    const text = await turns.step(() => decodeUtf8(bytes));
    if (text === undefined) throw new RpcError('INVALID_ARGUMENT', 'The body has bytes that are not UTF-8: send JSON in that encoding');
    try {
      return await turns.step(() => JSON.parse(text));
    } catch (error) {
      throw new RpcError('INVALID_ARGUMENT', `The body is not JSON: ${RpcError.from(error).message}`);
    }
  }
}

/** @throws RpcError */
function keepInConnection({ connection, response }: NonNullable<Sender['shared']>, bytes: number): void {
  if (connection.keep(response, bytes)) return;
  throw new RpcError(
    'RESOURCE_EXHAUSTED',
    'The open requests of this connection have too many large bodies or values: try again, use another, or raise maxBodyBytes',
  );
}

function droppedError(): RpcError {
  return new RpcError('RESOURCE_EXHAUSTED', 'Too many large bodies are arriving at once: try again');
}

type Chunks = AsyncIterable<Uint8Array> | Iterable<Uint8Array>;

export const DEFAULT_MAX_BODY_BYTES: number = 4 * 1024 * 1024;

/** The work of parsing and converting a value of JSON, in bytes of plain text; and about its memory. */
const VALUE_COST = 64;

/** Bodies up to this size do not wait for larger ones to be parsed. */
const SMALL_BYTES = 4_096;
/** Converting this much takes about as long as receiving the request. */
const TINY_BYTES = 512;

/** About what a call takes anyway. */
const UNCOUNTED_BYTES = 16_384;

/** The body of a request over HTTP/1. */
export function chunksOf(request: IncomingMessage): AsyncIterable<Uint8Array> {
  return request.headers['transfer-encoding'] && request.readable ? limitChunks(chunksAsSent(request)) : request;
}

/** The request's own iterator joins chunks. This one disconnects the client when it is left early. */
async function* chunksAsSent(request: IncomingMessage): AsyncGenerator<Uint8Array> {
  try {
    for await (const [chunk] of on(request.resume(), 'data', { close: ['end'] })) yield chunk;
  } finally {
    if (!request.readableEnded) request.destroy();
  }
}

/** Refuses a body whose chunks are tiny. Node.js parses megabytes at once, and each byte can be a chunk of its own. */
export async function* limitChunks(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let allowed = FREE_CHUNKS;
  for await (const chunk of chunks) {
    allowed = Math.min(FREE_CHUNKS, allowed + chunk.length / BYTES_PER_CHUNK) - 1;
    if (allowed < 0) throw new HttpError(413, 'RESOURCE_EXHAUSTED', { message: 'The body has too many small chunks' });
    yield chunk;
  }
}

/** After this many, chunks must have {@link BYTES_PER_CHUNK} on average. */
const FREE_CHUNKS = 1_024;
const BYTES_PER_CHUNK = 128;
