// API keys are no flags, because other users of a machine can read command lines.
import { existsSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { RpcError, textOf } from '../errors/rpc-error.ts';
import { hasFileExtension, mayBeSecret } from '../errors/secrets.ts';
import { type ApiKey, isKey } from '../models/api-keys.ts';

/**
 * Reads the keys of a file, one on each line, or without a file those of an environment variable, with commas between them. The comment
 * after a key is its name.
 * @throws RpcError that never quotes a key
 */
export async function readKeys(file: string | undefined, variable: string): Promise<ApiKey[]> {
  const lines = file === undefined ? (process.env[variable] ?? '').split(/[,\n]/u) : (await readText(file, variable)).split(/\r\n?|\n/u);
  const keys = lines.flatMap((line, index): ApiKey[] => {
    const [, key = '', name] = /^(\S*)\s*(?:\s#+\s*(.*))?$/su.exec(line.trim()) ?? [undefined, line.trim()];
    if (key === '' || key.startsWith('#')) return [];
    if (isKey(key)) return [name ? { key, name } : key];
    const place = file === undefined ? `entry ${index + 1} of ${variable}` : `${file}, line ${index + 1}`;
    throw new RpcError('INVALID_ARGUMENT', `${place}: expected a key of ASCII characters without spaces, and at most " # name" after it`);
  });
  if (file !== undefined && keys.length === 0) throw new RpcError('INVALID_ARGUMENT', `${file} has no API key: write one on a line`);
  return keys;
}

/** PowerShell writes UTF-16. */
async function readText(file: string, variable: string): Promise<string> {
  try {
    const bytes = await readFile(file);
    return bytes.toString(bytes[0] === 0xff && bytes[1] === 0xfe ? 'utf16le' : 'utf8');
  } catch (cause) {
    // Any word can be an API key, so a value is only shown if it is clearly a path.
    if (!existsSync(file) && (!hasFileExtension(file) || /[,#]/u.test(file) || mayBeSecret(file)))
      throw new RpcError(
        'NOT_FOUND',
        `cannot find the file with the API keys: give its path, or put the keys themselves in ${variable}. The value is not shown because it may be secret`,
      );
    throw new RpcError('NOT_FOUND', `cannot read the API keys in ${file}: ${textOf(cause)}`, { cause });
  }
}
