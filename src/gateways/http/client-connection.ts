// What both gateways do to a connection when a request or its response does not run to its end.
import type { ServerResponse } from 'node:http';
import type { Clock } from '../../base/interfaces/environment.ts';
import { Deferred, waitFor } from '../../base/util/wait.ts';

/**
 * Returns what asks a client with `Expect: 100-continue` for its body, and undefined for other
 * clients. It is idempotent. Only for the servers of a `Drain`: any other server has asked by
 * itself.
 */
export function bodyInvitation(response: ServerResponse): (() => void) | undefined {
  if (response.req.headers.expect === undefined || response.req.httpVersion !== '1.1') return undefined;
  let isInvited = false;
  return () => {
    if (!isInvited && !response.headersSent) response.writeContinue();
    isInvited = true;
  };
}

/**
 * Sends the last bytes of a response, and ends it. Closing a connection with unread input resets
 * it, and the client loses the response (RFC 9112, 9.6). So such a connection stays open while the
 * rest of its request is discarded.
 */
export function endResponse(response: ServerResponse, last: string | Uint8Array | undefined, clock: Clock): void {
  if (!wouldCloseEarly(response)) return void response.end(last);
  if (last !== undefined) response.write(last);
  response.flushHeaders();
  discardRequest(response, clock)
    .then(() => response.end())
    .catch((error: Error) => cutOff(response, error));
}

/** Ends a response so that the client can tell that it is incomplete. */
export function cutOff(response: ServerResponse, error: Error): void {
  const { httpVersion, httpVersionMajor } = response.req;
  try {
    // In HTTP/1.0, which nginx speaks by default, a normal close is the end of the body.
    if (httpVersion === '1.0' && response.socket?.writable) response.socket.resetAndDestroy();
  } catch {
    // Only plain TCP can be reset.
  }
  // Without an error, a reset of HTTP/2 looks like the end of the response.
  response.destroy(httpVersionMajor === 2 ? error : undefined);
}

function wouldCloseEarly(response: ServerResponse): boolean {
  const { complete, httpVersion, httpVersionMajor, headers } = response.req;
  if (complete || httpVersionMajor !== 1 || response.destroyed) return false;
  if (headers['content-length'] === undefined && headers['transfer-encoding'] === undefined) return false;
  // Node.js also closes after a response that came in place of `100 Continue`, and a client need
  // not wait for either.
  if (httpVersion === '1.0' || headers.expect !== undefined) return true;
  return /\bclose\b/iu.test(`${headers.connection} ${response.getHeader('connection')}`);
}

/** Resolves when the request is complete, its client has left or is silent, or the time is up. */
async function discardRequest(response: ServerResponse, clock: Clock): Promise<void> {
  const { req: request, socket } = response;
  const over = new Deferred<void>();
  request.once('end', over.resolve).resume();
  response.once('close', over.resolve);
  for (const until = clock.now() + DISCARD_MS; clock.now() < until; ) {
    const before = socket?.bytesRead;
    if ((await waitFor(over.promise, { clock, ms: SILENCE_MS })) === 'done' || socket?.bytesRead === before) return;
  }
}

/** How long a client may go on sending a body that is not needed. */
export const DISCARD_MS = 60_000;

/** The default of nginx's `lingering_timeout`. */
const SILENCE_MS = 5_000;
