import { IncomingMessage } from 'node:http';
import { gunzipSync } from 'node:zlib';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { ByteReader } from '../../base/util/byte-reader.ts';
import { ByteWriter } from '../../base/util/byte-writer.ts';
import { measureJson } from '../../base/util/json-size.ts';
import { waitFor } from '../../base/util/wait.ts';
import type { Runtime } from '../../rpc/runtime.ts';
import { keyTooLong, MAX_KEY_LENGTH } from '../../rpc/wire/values/collisions.ts';
import { decodeUtf8 } from '../../rpc/wire/values/text.ts';
import { HttpError } from './http-error.ts';
import { disconnectedError, type RequestMemory, STALL_TIMEOUT_MS } from './request-memory.ts';
import { iterateBody } from './shared-body.ts';

/**
 * The body of a request as it arrives, or as a framework has parsed it. `isAltered`: it may not be
 * all the bytes that were sent.
 */
export type RequestBody =
  | { readonly kind: 'chunks'; readonly chunks: AsyncIterable<Uint8Array> | undefined; readonly isAltered?: boolean }
  | { readonly kind: 'bytes'; readonly bytes: Buffer; readonly isAltered?: boolean }
  | { readonly kind: 'parsed'; readonly json: unknown };

/** The parameters of a request before they are checked. */
export interface ParsedJson {
  readonly json: unknown;
  /** Estimated size in the heap. */
  readonly memoryBytes: number;
}

/** What limits the bodies of a gateway. */
export interface BodyLimits {
  readonly maxBodyBytes: number;
  readonly memory: RequestMemory;
  readonly runtime: Runtime;
}

/**
 * Reads a body no faster than `memory` allows. It counts there until the request is activated or
 * released. `length` is what the client has announced.
 * @throws RpcError with status 413 above `maxBodyBytes`, 408 when the client stalls, 429 when no
 * memory comes free, 500 when another reader has taken a part of the body
 */
export async function readBody(
  body: AsyncIterable<Uint8Array>,
  disconnected: AbortSignal,
  limits: Omit<BodyLimits, 'memory'> & {
    readonly memory: Pick<RequestMemory, 'addPending' | 'release'>;
    readonly length?: number | undefined;
  },
): Promise<Buffer> {
  const { maxBodyBytes, memory, runtime, length = 0 } = limits;
  // A body that flows to a middleware's listener would be gone after any wait.
  // Without a length, nothing would show that another reader has taken a chunk during the wait.
  const mayWait =
    body instanceof IncomingMessage && body.readableFlowing === null && body.headers['content-length'] !== undefined;
  const whole = mayWait ? await takeArrived(body, maxBodyBytes) : undefined;
  if (whole !== undefined) {
    await memory.addPending(disconnected, whole.length);
    return whole;
  }
  const chunks = iterateBody(body);
  // Chunks are copied: each may have one byte and keep a whole network buffer alive.
  const writer = new ByteWriter(256);
  try {
    for (;;) {
      const next = chunks.next();
      const outcome = await waitFor(next, { clock: runtime.clock, ms: STALL_TIMEOUT_MS, signal: disconnected });
      if (outcome !== 'done') throw outcome === 'aborted' ? disconnectedError() : stalledError();
      const { done, value } = await next;
      if (done) break;
      const received = writer.position + value.length;
      if (received > maxBodyBytes) throw tooLargeError(maxBodyBytes);
      // Growing to the full length saves copies. A client must send a quarter first, so that a
      // header alone reserves nothing.
      if (4 * received >= length) writer.ensure(length - writer.position);
      writer.writeRaw(value);
      await memory.addPending(disconnected, value.length);
    }
  } catch (error) {
    writer.moveTo(NO_BYTES, 0);
    memory.release(disconnected);
    // A client that is still sending would not read the response.
    await waitFor(discard(chunks), { clock: runtime.clock, ms: DISCARD_MS, signal: disconnected });
    throw error;
  }
  if (writer.position > YIELD_ABOVE_BYTES) await runtime.scheduler.yield();
  return writer.view();
}

/** Returns a small body that has come with its headers. That needs no iterator or timer. */
async function takeArrived(request: IncomingMessage, maxBodyBytes: number): Promise<Buffer | undefined> {
  // Node.js parses the body right after it has announced the request. A later `request` listener
  // may call `on('data')`, `pipe()` or `resume()` meanwhile, and the body would flow past the
  // gateway. A stream does not flow while it has a `readable` listener.
  const hold = (): void => undefined;
  request.on('readable', hold);
  await undefined;
  request.off('readable', hold);
  const { readableLength: bytes, headers } = request;
  if (bytes === 0 || bytes > Math.min(maxBodyBytes, YIELD_ABOVE_BYTES)) return undefined;
  if (bytes !== Number(headers['content-length'])) return undefined;
  const whole: Buffer | null = request.read(bytes);
  if (whole !== null) request.resume();
  return whole ?? undefined;
}

/** Parses a body if its values fit the decode budget of a message. @throws RpcError */
export function parseBody(bytes: Buffer): ParsedJson {
  const { containers, separators, keys, keyBytes } = measureJson(bytes);
  if (keyBytes > MAX_KEY_LENGTH) throw new RpcError('INVALID_ARGUMENT', `In the body, ${keyTooLong(keyBytes).message}`);
  const valueBytes = containers * CONTAINER_BYTES + separators * SLOT_BYTES + keys * KEY_BYTES;
  try {
    new ByteReader(bytes).take(valueBytes);
  } catch (error) {
    throw new HttpError(413, 'RESOURCE_EXHAUSTED', { message: `The body is refused: ${RpcError.from(error).message}` });
  }
  const text = decodeUtf8(bytes);
  if (text === undefined)
    throw new RpcError('INVALID_ARGUMENT', 'The body has bytes that are not UTF-8: send JSON in that encoding');
  try {
    // One character outside Latin-1 doubles the memory of a string.
    return {
      json: JSON.parse(text.startsWith('\uFEFF') ? text.slice(1) : text),
      memoryBytes: 2 * bytes.length + valueBytes,
    };
  } catch (error) {
    throw new RpcError('INVALID_ARGUMENT', `The body is not JSON: ${RpcError.from(error).message}`);
  }
}

/** Undoes the `Content-Encoding` of a body. @throws RpcError */
export function decompress(bytes: Buffer, encoding: string | undefined, maxBodyBytes: number): Buffer {
  const name = encoding?.trim().toLowerCase() || 'identity';
  if (name === 'identity') return bytes;
  if (name !== 'gzip' && name !== 'x-gzip')
    throw new HttpError(415, 'INVALID_ARGUMENT', {
      message: `Expected a body that is plain or gzip, got ${name}`,
      headers: { 'accept-encoding': 'gzip' },
    });
  try {
    return gunzipSync(bytes, { maxOutputLength: maxBodyBytes });
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ERR_BUFFER_TOO_LARGE') throw tooLargeError(maxBodyBytes);
    throw new RpcError(
      'INVALID_ARGUMENT',
      `The body is not gzip, as its Content-Encoding says: ${RpcError.from(error).message}`,
    );
  }
}

/** The error for a body above `maxBodyBytes`. */
export function tooLargeError(maxBodyBytes: number): HttpError {
  return new HttpError(413, 'RESOURCE_EXHAUSTED', { message: `The body has more than ${maxBodyBytes} bytes` });
}

/** The error for a client that has stopped sending. */
export function stalledError(): HttpError {
  return new HttpError(408, 'DEADLINE_EXCEEDED', {
    message: `The body is incomplete, and no more of it came for ${STALL_TIMEOUT_MS} ms`,
  });
}

async function discard(chunks: AsyncIterator<Uint8Array>): Promise<void> {
  try {
    while (!(await chunks.next()).done);
  } catch {
    // The request has failed already.
  }
}

export const DEFAULT_MAX_BODY_BYTES: number = 4 * 1024 * 1024;

/** The most fields that a query or a form may have. */
export const MAX_FIELDS = 256;

/** What V8 takes for an object or array, for each item or field in it, and for a key. */
const CONTAINER_BYTES = 64;
const SLOT_BYTES = 8;
const KEY_BYTES = 32;

/** How long the error response waits for the rest of a refused body. */
const DISCARD_MS = 5_000;

/**
 * Many large bodies can end in one event-loop iteration, so they are parsed through the scheduler.
 */
const YIELD_ABOVE_BYTES = 65_536;

const NO_BYTES = Buffer.alloc(0);
