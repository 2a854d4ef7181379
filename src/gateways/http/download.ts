import { expectNames, invalidArgument } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { DONE } from '../../rpc/streams/iteration.ts';
import { isBytes } from '../../rpc/wire/values/built-ins.ts';
import type { Events } from './event-stream.ts';

/** How a response of bytes is sent as a file. */
export interface DownloadOptions {
  /** Default `application/octet-stream`. */
  readonly contentType?: string | undefined;
  /**
   * The name under which browsers save the file. Any text is safe: slashes and control characters
   * become `_`.
   */
  readonly fileName?: string | undefined;
}

/** @throws RpcError `INVALID_ARGUMENT` for a wrong option */
export function downloadHeaders(options: DownloadOptions): Record<string, string> {
  expectNames('download', options, { contentType: true, fileName: true });
  const { contentType = 'application/octet-stream', fileName = '' } = options;
  if (typeof contentType !== 'string' || !/^[\w.+-]+\/[\w.+-]+(?: *;[ -~]*)?$/u.test(contentType))
    throw invalidArgument('download.contentType', 'a media type such as video/mp4', contentType);
  if (typeof fileName !== 'string') throw invalidArgument('download.fileName', 'a string', fileName);
  return {
    'content-type': contentType,
    'content-disposition': contentDisposition(fileName),
    'x-accel-buffering': 'no',
  };
}

/**
 * RFC 6266, appendix D: a plain name for all clients, and the exact one in UTF-8 where that
 * differs.
 */
function contentDisposition(fileName: string): string {
  if (fileName === '') return 'attachment';
  // The end has the extension.
  const name = [...fileName.replace(/[\p{Cc}\p{Cs}\p{Bidi_Control}/\\]/gu, '_')].slice(-MAX_NAME_LENGTH).join('');
  const plain = name.replace(/[^ -~]|["%]/gu, '_');
  const encoded = encodeURIComponent(name).replace(
    /['()*]/gu,
    (char) => `%${char.charCodeAt(0).toString(16).toUpperCase()}`,
  );
  return `attachment; filename="${plain}"${plain === name ? '' : `; filename*=UTF-8''${encoded}`}`;
}

/**
 * Waits for the first chunk, so that an error before it gets its own status. After a later error,
 * the body rejects with what `onBroken` returns, and the connection must be cut.
 * @throws RpcError
 */
export async function openDownload(
  items: AsyncIterator<unknown>,
  onBroken: (thrown: unknown) => Promise<Error>,
): Promise<Events> {
  const read = async (): Promise<IteratorResult<Uint8Array, void>> => {
    const { done, value } = await items.next();
    if (done) return DONE;
    if (isBytes(value)) return { value };
    await items.return?.();
    throw new RpcError(
      'INTERNAL',
      `Expected a Uint8Array for a download, got ${value === null ? 'null' : typeof value}`,
    );
  };
  let first: IteratorResult<Uint8Array, void> | undefined = await read();
  const body: Events = {
    async next() {
      const ready = first;
      first = undefined;
      return ready ?? read().catch(async (thrown) => Promise.reject(await onBroken(thrown)));
    },
    async return() {
      await items.return?.();
      return DONE;
    },
    [Symbol.asyncIterator]: () => body,
  };
  return body;
}

/** File systems take no more, and proxies limit the size of headers. */
const MAX_NAME_LENGTH = 255;
