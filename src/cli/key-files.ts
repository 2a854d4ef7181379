// API keys are no flags, because other users of a machine can read command lines.
import { existsSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { RpcError, textOf } from '../base/errors/rpc-error.ts';
import { hasFileExtension, mayBeSecret } from '../base/errors/secrets.ts';
import type { Logger } from '../base/interfaces/environment.ts';
import { type ApiKey, isKey, withoutQuotes } from '../gateways/models/api-keys.ts';

/**
 * Reads the keys of a file, one on each line, or without a file those of an environment variable,
 * with commas between them. The comment after a key is its name. `logger` is warned of a valid key
 * that looks like a mistake.
 * @throws RpcError that never quotes a key
 */
export async function readKeys(
  file: string | undefined,
  variable: string,
  logger?: Pick<Logger, 'warn'>,
): Promise<ApiKey[]> {
  const lines = file === undefined ? entriesOf(variable) : (await readText(file, variable)).split(LINE_END);
  const keys = lines.flatMap((line, index): ApiKey[] => {
    const [, key = '', name] = /^(\S*)\s*(?:\s#+\s*(.*))?$/su.exec(line.trim()) ?? [undefined, line.trim()];
    if (key === '' || key.startsWith('#')) return [];
    const place = file === undefined ? `entry ${index + 1} of ${variable}` : `${file}, line ${index + 1}`;
    if (!isKey(key))
      throw new RpcError(
        'INVALID_ARGUMENT',
        `${place}: expected a key of ASCII characters without spaces, and at most " # name" after it`,
      );
    if (/^["']|["']$|,|^[A-Z][A-Z\d_]*=[^=]/u.test(withoutQuotes(key)))
      logger?.warn(
        'a quote, a comma or NAME= counts as part of an API key: if it is not, write only the key, one on each line',
        { place },
      );
    else if (variable === 'RPCNET_API_KEYS' && SHORT_KEY.test(withoutQuotes(key)))
      logger?.warn('an API key is so short that it may be a word of a comment: remove it, or use a longer one', {
        place,
      });
    return [name ? { key, name } : key];
  });
  if (file !== undefined && keys.length === 0)
    throw new RpcError('INVALID_ARGUMENT', `${file} has no API key: write one on a line`);
  return keys;
}

/**
 * Splits a variable at line ends and commas. @throws RpcError if a comma may as well be part of a
 * comment
 */
function entriesOf(variable: string): string[] {
  const lines = (process.env[variable] ?? '').split(LINE_END);
  const hasKeys = lines.some((line) => /^[\s,]*[^\s,#]/u.test(line));
  return lines.flatMap((line, index) => {
    // If `#old,new` were all comment, the gateway would start without keys.
    if (hasKeys && line.trimStart().startsWith('#')) return [line];
    const entries = line.split(',').map((entry) => entry.trim());
    if (isUnambiguous(entries)) return entries;
    throw new RpcError(
      'INVALID_ARGUMENT',
      `${variable}, line ${index + 1}: a comma after "#" may belong to the comment or begin another key. Put each key on its own line, without commas in its name, or use a file`,
    );
  });
}

/**
 * Whether nothing follows the first comment, or all entries from there on are `KEY # name`, spaced
 * alike.
 */
function isUnambiguous(entries: readonly string[]): boolean {
  const first = entries.findIndex((entry) => /(?:^|\s)#/u.test(entry));
  const rest = first < 0 ? [] : entries.slice(first).filter((entry) => entry !== '');
  const marks = rest.map((entry) => /^[^\s#]\S*\s+(#\s?)[^#]+$/u.exec(entry)?.[1]);
  return rest.length <= 1 || marks.every((mark) => mark !== undefined && mark === marks[0]);
}

/**
 * Under eight characters, or a word of under sixteen letters. Only a client's key is checked,
 * because it grants access.
 */
const SHORT_KEY = /^(?:.{1,7}|[a-z]{1,15})$/iu;
const LINE_END = /\r\n?|\n/u;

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
