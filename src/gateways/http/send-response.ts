import { once } from 'node:events';
import type { OutgoingHttpHeaders, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import type { ThrottledLog } from '../../rpc/throttled-log.ts';
import { BufferedResponses } from './buffered-responses.ts';
import { cutOff, endResponse } from './client-connection.ts';
import type { EncodedEvent, Events } from './event-stream.ts';

/** A text, bytes in one piece or several, or a stream. */
export interface SentResponse {
  readonly status: number;
  readonly headers: Readonly<OutgoingHttpHeaders>;
  readonly body: string | Buffer | Uint8Array[] | undefined | Pick<Events, 'next' | 'return'>;
}

/** Counts what the clients of a gateway have yet to read, and disconnects those that it drops. */
export function unreadResponses(
  maxBufferedBytes: number,
  clock: Clock,
  log: ThrottledLog,
): BufferedResponses<ServerResponse> {
  return new BufferedResponses(maxBufferedBytes, clock, (response) => {
    log.note(
      'warn',
      'too many large responses are unread, so the oldest was dropped: raise maxBufferedBytes if its client was only slow',
      {
        key: '',
        fields: () => ({ maxBufferedBytes }),
      },
    );
    cutOff(response, unreadError());
  });
}

/**
 * Sends no faster than the client reads. The headers of a stream go out at once. Rejects when the
 * client disconnects.
 */
export function sendResponse(
  response: ServerResponse,
  { status, headers, body }: SentResponse,
  reader: Reader,
): Promise<void> {
  if (typeof body === 'object' && 'next' in body) return sendStream(response, { status, headers, body }, reader);
  // A socket would keep a text as well as its bytes. With a text, Node.js also writes the headers
  // as UTF-8.
  const bytes = typeof body === 'string' && (reader.ownsServer || body.length > LARGE_BODY) ? Buffer.from(body) : body;
  return sendWhole(response, { status, headers, body: bytes instanceof Uint8Array ? [bytes] : bytes }, reader);
}

/** The number of bytes in all chunks. */
export function lengthOf(chunks: readonly Uint8Array[]): number {
  return chunks.reduce((sum, { length }) => sum + length, 0);
}

type WithBody<T> = Omit<SentResponse, 'body'> & { readonly body: T };

async function sendWhole(
  response: ServerResponse,
  { status, headers, body }: WithBody<string | Uint8Array[] | undefined>,
  { disconnected, unread, clock }: Reader,
): Promise<void> {
  const length = Array.isArray(body) ? lengthOf(body) : 0;
  if (!Array.isArray(body) || length <= LARGE_BODY) {
    response.writeHead(status, withLengthLast(headers));
    return endResponse(
      response,
      !Array.isArray(body) ? body : body.length === 1 ? body[0] : Buffer.concat(body),
      clock,
    );
  }
  response.writeHead(status, withLengthLast({ ...headers, 'content-length': length }));
  // In slices, so that a client which reads can be told from one that does not.
  const slices = body.flatMap(toSlices);
  const last = slices.pop();
  let queuedBytes = 0;
  for (const slice of slices) {
    queuedBytes += slice.length;
    if (!disconnected.aborted) unread.hold(response, length);
    if (response.write(slice) || queuedBytes < SLICE_BYTES) continue;
    await once(response, 'drain', { signal: disconnected });
    queuedBytes = 0;
  }
  if (!disconnected.aborted) unread.hold(response, length);
  endResponse(response, last, clock);
}

function toSlices(bytes: Uint8Array): Uint8Array[] {
  const slices: Uint8Array[] = [];
  for (let start = 0; start < bytes.length; start += SLICE_BYTES)
    slices.push(bytes.subarray(start, start + SLICE_BYTES));
  return slices;
}

async function sendStream(
  response: ServerResponse,
  { status, headers, body }: WithBody<Pick<Events, 'next' | 'return'>>,
  { disconnected, unread, clock, ownsServer = false }: Reader,
): Promise<void> {
  const hold = (bytes: number): void => {
    if (!disconnected.aborted) unread.hold(response, bytes);
  };
  response.writeHead(status, withLengthLast(headers));
  if (ownsServer) flushAsLatin1(response);
  else response.flushHeaders();
  const socket = ownsServer && isChunked(response, headers) ? response.socket : null;
  // `for await` would keep each event in memory until the next one.
  const write = ({ done, value }: IteratorResult<EncodedEvent, void>): 'done' | 'sent' | 'full' => {
    if (done) return 'done';
    // An event must not overtake earlier ones. Newer versions of Node.js keep those in the response
    // until the next tick, where the socket does not count them.
    if (socket !== null && response.writableLength === 0 && writeChunk(socket, value)) return 'sent';
    return response.write(value) ? 'sent' : 'full';
  };
  try {
    for (;;) {
      const outcome = await body.next().then(write);
      if (outcome === 'done') break;
      if (outcome === 'sent') continue;
      hold(response.writableLength);
      await once(response, 'drain', { signal: disconnected });
      hold(0);
    }
  } finally {
    await body.return();
  }
  endResponse(response, undefined, clock);
}

/** Node.js changes the bytes of a `Content-Disposition` that comes after a `Content-Length`. */
function withLengthLast(headers: SentResponse['headers']): SentResponse['headers'] {
  if (headers['content-disposition'] === undefined || headers['content-length'] === undefined) return headers;
  const { 'content-length': length, ...others } = headers;
  return { ...others, 'content-length': length };
}

/**
 * Each character of a relayed header stands for one byte, and `flushHeaders` would encode it as
 * UTF-8.
 */
function flushAsLatin1(response: ServerResponse): void {
  // Otherwise `write` corks the socket until the next tick.
  response.socket?.cork();
  response.write('', 'latin1');
  response.socket?.uncork();
}

/** Whether the body is sent in chunks (RFC 9112, 6.3). */
function isChunked({ req, statusCode }: ServerResponse, headers: SentResponse['headers']): boolean {
  return (
    statusCode === 200 && req.httpVersion === '1.1' && req.method !== 'HEAD' && headers['content-length'] === undefined
  );
}

/**
 * Writes a short text as one chunk, where `response.write` would queue four pieces. Returns false
 * if the text is left to `response.write`, which also handles a slow client.
 */
function writeChunk(socket: Socket, value: EncodedEvent): boolean {
  if (typeof value !== 'string' || value === '' || value.length > LARGE_BODY || !socket.writable) return false;
  socket.write(`${Buffer.byteLength(value).toString(16)}\r\n${value}\r\n`);
  return true;
}

interface Reader {
  /**
   * Set if no middleware can have wrapped the response, and the names of its headers are in lower
   * case. Events then go to its socket.
   */
  readonly ownsServer?: boolean;
  /** Aborts when the client has left. */
  readonly disconnected: AbortSignal;
  readonly unread: BufferedResponses<ServerResponse>;
  readonly clock: Clock;
}

function unreadError(): RpcError {
  return new RpcError('RESOURCE_EXHAUSTED', 'The client does not read its responses');
}

const LARGE_BODY = 16_384;
const SLICE_BYTES = 262_144;
