import { isUtf8 } from 'node:buffer';
import { RpcError } from '../../base/errors/rpc-error.ts';

/**
 * Decodes a file that is in UTF-8, or in UTF-16 with a byte order mark, as PowerShell writes it.
 * Other encodings cannot be detected reliably, so they are refused.
 * @param name how error messages refer to the file
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function decodeFile(bytes: Buffer, name: string): string {
  const encoding = encodingOf(bytes);
  const refuse = (problem: string): never => {
    throw new RpcError('INVALID_ARGUMENT', `${name} ${problem}: save it as UTF-8`);
  };
  if (encoding === 'utf-8' && !isUtf8(bytes)) {
    const lines = bytes.toString('latin1').split('\n');
    const badLineNumber = lines.findIndex((one) => !isUtf8(Buffer.from(one, 'latin1'))) + 1;
    refuse(`has bytes that are not UTF-8${lines.length > 1 ? ` in line ${badLineNumber}` : ''}, perhaps Windows-1252`);
  }
  if (encoding !== 'utf-8' && bytes.length % 2 === 1) refuse('begins as UTF-16, but has an odd number of bytes');
  const text = new TextDecoder(encoding).decode(bytes);
  if (text.slice(0, 2).includes('\0')) refuse('has zero bytes, perhaps UTF-32 or UTF-16 without a byte order mark');
  return text;
}

/** Detects the encoding from the byte order mark. Without a UTF-16 mark, the result is UTF-8. */
export function encodingOf([first, second]: Uint8Array): 'utf-8' | 'utf-16le' | 'utf-16be' {
  if (first === 0xff && second === 0xfe) return 'utf-16le';
  return first === 0xfe && second === 0xff ? 'utf-16be' : 'utf-8';
}
