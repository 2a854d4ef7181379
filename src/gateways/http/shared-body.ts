// Detects that a part of a request's body was lost to another reader. The application's own
// listeners and middleware can also read a Node.js request, and each chunk that they take with
// `read()` never reaches the gateway.
import type { IncomingMessage } from 'node:http';
import { Readable } from 'node:stream';
import { HttpError } from './http-error.ts';

/**
 * Iterates over a body, and fails if another reader has taken a part of it. Without this check, a
 * handler would run with an empty request, or save a file with gaps. Other code may still listen
 * for `data`, which only observes the chunks, or read bytes and put them back.
 *
 * Call `next()` in the same tick as this function. The stream is in flowing mode until the first
 * `next()`, so chunks could be lost. After the error, further calls of `next()` return the
 * remaining chunks, so that the caller can discard them.
 * @throws HttpError with status 500, from `next()`
 */
export function iterateBody(body: AsyncIterable<Uint8Array>): AsyncIterator<Uint8Array> {
  const chunks = body[Symbol.asyncIterator]();
  if (!(body instanceof Readable)) return chunks;
  // Another reader may have read from the stream before this function was called. That is harmless
  // if it put the bytes back with `unshift()`. The only way to find out is to check at the end that
  // `Content-Length` bytes have arrived, or at least one byte if there is no such header.
  const minBytes = body.readableDidRead
    ? Number((body as Partial<IncomingMessage>).headers?.['content-length'] ?? 1)
    : 0;
  let emittedBytes = 0;
  let receivedBytes = 0;
  let hasFailed = false;
  // A stream emits `data` for every chunk that leaves it, whichever reader has asked for it.
  body.on('data', (chunk: Uint8Array) => {
    emittedBytes += chunk.length;
  });
  // Bytes that a reader puts back are emitted twice, so they must be subtracted. `unshift()` is
  // wrapped for this because no event reports it, and the returned bytes cannot later be told apart
  // from new ones.
  const { unshift } = body;
  body.unshift = (...args) => {
    const bufferedBytes = body.readableLength;
    const result = unshift.apply(body, args);
    emittedBytes -= body.readableLength - bufferedBytes;
    return result;
  };
  return {
    async next() {
      const result = await chunks.next();
      if (!result.done) receivedBytes += result.value.length;
      const isIncomplete = receivedBytes < emittedBytes || (result.done && receivedBytes < minBytes);
      if (!isIncomplete || hasFailed) return result;
      hasFailed = true;
      throw bodyTakenError();
    },
    return: async () => (await chunks.return?.()) ?? { done: true, value: undefined },
  };
}

/** The error for a body that has gone to another reader, in whole or in part. */
export function bodyTakenError(): HttpError {
  return new HttpError(500, 'INTERNAL', {
    message:
      "Another listener or middleware has read the body, so the gateway did not get all of it: observe it with request.on('data'), or put it into request.body before you call the gateway. A middleware that replaces the body must remove Content-Length",
  });
}
