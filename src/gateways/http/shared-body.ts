// Detects a lost body. The program's own listeners and middleware can read a request of Node.js
// too, and each `read()` takes its chunk away from the gateway.
import type { IncomingMessage } from 'node:http';
import { Readable } from 'node:stream';
import { HttpError } from './http-error.ts';

/**
 * Iterates over a body, and fails if another reader has taken a part of it. Otherwise a handler
 * would run with an empty request, or save a file with gaps. Listeners for `data` do no harm,
 * because they see each chunk that the gateway reads. Nor does a reader that puts its bytes back.
 *
 * Call `next()` in the same tick, because the stream flows until then. After the error, further
 * calls return the remaining chunks, so that the caller can discard them.
 * @throws HttpError with status 500, from `next()`
 */
export function iterateBody(body: AsyncIterable<Uint8Array>): AsyncIterator<Uint8Array> {
  const chunks = body[Symbol.asyncIterator]();
  if (!(body instanceof Readable)) return chunks;
  // An earlier reader may have put its bytes back with `unshift()`. Only the total can show that.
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
  // Bytes that a reader puts back are emitted twice. No event reports `unshift()`, and a later look
  // at the buffer cannot tell those bytes from new ones, so the call itself has to be counted.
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
      "Another listener or middleware has read the body, so the gateway did not get all of it: observe it with request.on('data'), or put it into request.body before you call the gateway",
  });
}
