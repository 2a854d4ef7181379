import { expectInteger, expectNames, invalidArgument } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { isBytes } from '../../base/util/built-ins.ts';
import { DONE } from '../../rpc/streams/iteration.ts';
import { FRAME_HEAD_BYTES } from '../browser/protocol.ts';
import type { Events } from './event-stream.ts';

/** Options for sending a method's bytes as a file download. */
export interface DownloadOptions {
  /** The media type of the file. Default `application/octet-stream`. */
  readonly contentType?: string | undefined;
  /**
   * The name under which browsers save the file. Any text is safe to use, because slashes and
   * control characters are replaced with `_`.
   */
  readonly fileName?: string | undefined;
  /**
   * The exact size of the file, with which a browser shows how much is left. The download fails if
   * the method sends more or fewer bytes.
   */
  readonly sizeBytes?: number | undefined;
}

/** @throws RpcError `INVALID_ARGUMENT` for a wrong option */
export function downloadHeaders(options: DownloadOptions): Record<string, string> {
  expectNames('download', options, { contentType: true, fileName: true, sizeBytes: true });
  const { contentType = 'application/octet-stream', fileName = '', sizeBytes } = options;
  if (typeof contentType !== 'string' || !/^[\w.+-]+\/[\w.+-]+(?: *;[ -~]*)?$/u.test(contentType))
    throw invalidArgument('download.contentType', 'a media type such as video/mp4', contentType);
  if (typeof fileName !== 'string') throw invalidArgument('download.fileName', 'a string', fileName);
  if (sizeBytes !== undefined) expectInteger('download.sizeBytes', sizeBytes, 0);
  return {
    ...(sizeBytes !== undefined && { 'content-length': `${sizeBytes}` }),
    'content-type': contentType,
    'content-disposition': contentDisposition(fileName),
    'x-accel-buffering': 'no',
  };
}

/**
 * Builds the `Content-Disposition` header as RFC 6266, appendix D, recommends: an ASCII name that
 * all clients understand, followed by the exact name in UTF-8 if the two differ.
 */
function contentDisposition(fileName: string): string {
  if (fileName === '') return 'attachment';
  // A name that is too long is cut at its beginning, to keep the file extension.
  const name = [...fileName.replace(/[\p{Cc}\p{Cs}\p{Bidi_Control}/\\]/gu, '_')].slice(-MAX_NAME_LENGTH).join('');
  const asciiName = name.replace(/[^ -~]|["%]/gu, '_');
  const encodedName = encodeURIComponent(name).replace(
    /['()*]/gu,
    (char) => `%${char.charCodeAt(0).toString(16).toUpperCase()}`,
  );
  return `attachment; filename="${asciiName}"${asciiName === name ? '' : `; filename*=UTF-8''${encodedName}`}`;
}

/**
 * Returns the body of a download once the first chunk has arrived, so that an error before that
 * chunk can still be reported with an HTTP error status. After a later error, the body rejects with
 * the result of `onBroken`, and the caller must cut the connection.
 * @throws RpcError
 */
export async function openDownload(
  items: AsyncIterator<unknown>,
  onBroken: (thrown: unknown) => Promise<Error>,
): Promise<Events> {
  const readChunk = async (): Promise<IteratorResult<Uint8Array, void>> => {
    const { done, value } = await items.next();
    if (done) return DONE;
    if (isBytes(value)) return { value };
    await items.return?.();
    throw new RpcError(
      'INTERNAL',
      `Expected a Uint8Array for a download, got ${value === null ? 'null' : typeof value}`,
    );
  };
  let firstResult: IteratorResult<Uint8Array, void> | undefined = await readChunk();
  const body: Events = {
    async next() {
      const bufferedResult = firstResult;
      firstResult = undefined;
      return bufferedResult ?? readChunk().catch(async (thrown) => Promise.reject(await onBroken(thrown)));
    },
    async return() {
      await items.return?.();
      return DONE;
    },
    [Symbol.asyncIterator]: () => body,
  };
  return body;
}

/**
 * Fails unless the items have exactly this many bytes. A client takes a response of that length for
 * complete, so the last chunk waits until the method has ended.
 */
export function withExactSize(items: AsyncIterator<unknown>, sizeBytes: number): AsyncIterator<unknown> {
  let remainingBytes = sizeBytes;
  const sizeError = (found: string): RpcError =>
    new RpcError('INTERNAL', `The route's download has sizeBytes ${sizeBytes}, but the method has sent ${found}`);
  const readChunk = async (): Promise<IteratorResult<unknown>> => {
    const result = await items.next();
    if (result.done && remainingBytes > 0) throw sizeError(`only ${sizeBytes - remainingBytes}`);
    if (isBytes(result.value)) remainingBytes -= result.value.length;
    if (remainingBytes >= 0) return result;
    await items.return?.();
    throw sizeError('more');
  };
  return {
    async next() {
      const result = await readChunk();
      let hasEnded = result.done;
      // After the last byte, only empty chunks can follow without an error.
      while (remainingBytes === 0 && !hasEnded) hasEnded = (await readChunk()).done;
      return result;
    },
    return: async () => (await items.return?.()) ?? DONE,
  };
}

/** Puts the chunks of a download into the frames that `httpClient` expects. See `DOWNLOAD_TYPE`. */
export function withFrames(download: Events): Events {
  let hasEnded = false;
  const body: Events = {
    async next() {
      while (!hasEnded) {
        const { done, value } = await download.next();
        hasEnded = done === true;
        const bytes = done ? new Uint8Array() : (value as Uint8Array);
        // An empty chunk is skipped, because an empty frame marks the end.
        if (bytes.length === 0 && !done) continue;
        const head = Buffer.alloc(FRAME_HEAD_BYTES);
        head.writeUInt32BE(bytes.length);
        return { value: Buffer.concat([head, bytes]) };
      }
      return DONE;
    },
    return: () => download.return(),
    [Symbol.asyncIterator]: () => body,
  };
  return body;
}

/**
 * The maximum length of a file name. File systems do not allow longer names, and proxies limit the
 * size of headers.
 */
const MAX_NAME_LENGTH = 255;
