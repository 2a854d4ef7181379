import { RpcError } from '../../base/errors/rpc-error.ts';

/** Decodes a whole file. See {@link createFileDecoder}. */
export function decodeFile(bytes: Buffer, name?: string): string {
  return createFileDecoder(name)(bytes);
}

/**
 * Returns a function that decodes the successive chunks of one file. The file is UTF-8, or UTF-16
 * with a byte order mark, as PowerShell writes it.
 * @param name if given, other encodings throw `INVALID_ARGUMENT` with this name for the file.
 * Otherwise invalid bytes become U+FFFD, which suits files that may have them in a comment.
 */
export function createFileDecoder(name?: string): (bytes: Buffer, options?: { stream: boolean }) => string {
  const fatal = name !== undefined;
  let decoder: InstanceType<typeof TextDecoder> | undefined;
  return (bytes, options) => {
    decoder ??= new TextDecoder(ENCODINGS_BY_MARK[bytes.toString('hex', 0, 2)], { fatal });
    try {
      const text = decoder.decode(bytes, options);
      // UTF-32, and UTF-16 without a mark, can decode without an error, but to the wrong text.
      if (!fatal || !text.slice(0, 2).includes('\0')) return text;
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ERR_ENCODING_INVALID_ENCODED_DATA') throw error;
    }
    throw new RpcError('INVALID_ARGUMENT', `${name} is not UTF-8, or UTF-16 with a byte order mark: save it as UTF-8`);
  };
}

const ENCODINGS_BY_MARK: Readonly<Record<string, string>> = { fffe: 'utf-16le', feff: 'utf-16be' };
