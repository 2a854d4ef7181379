// API keys are read from files or environment variables and never from flags, because other users
// of a machine can read a process's command line.
import { existsSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { RpcError, textOf } from '../../base/errors/rpc-error.ts';
import { hasFileExtension, mayBeSecret } from '../../base/errors/secrets.ts';
import type { Logger } from '../../base/interfaces/environment.ts';
import { decodeFile } from '../../codegen/api/decode-file.ts';
import { type ApiKey, isKey, withoutQuotes } from '../../gateways/models/api-keys.ts';

/**
 * Reads API keys from `file`, one per line. Without a file, reads comma-separated keys from the
 * environment variable named `variable`. A `#` comment after a key is the key's name. If a key is
 * valid but looks like a mistake, a warning goes to `logger`.
 * @throws RpcError that never quotes a key
 */
export async function readKeys(
  file: string | undefined,
  variable: string,
  logger?: Pick<Logger, 'warn'>,
): Promise<ApiKey[]> {
  const lines = file === undefined ? readEnvEntries(variable) : (await readKeyFileText(file, variable)).split(LINE_END);
  const keys = lines.flatMap((line, index): ApiKey[] => {
    const [, key = '', name] = /^(\S*)\s*(?:\s#+\s*(.*))?$/su.exec(line.trim()) ?? [undefined, line.trim()];
    if (key === '' || key.startsWith('#')) return [];
    const keyLocation = file === undefined ? `entry ${index + 1} of ${variable}` : `${file}, line ${index + 1}`;
    if (!isKey(key))
      throw new RpcError(
        'INVALID_ARGUMENT',
        `${keyLocation}: expected a key of ASCII characters without spaces, and at most " # name" after it`,
      );
    if (/^["']|["']$|,|^[A-Z][A-Z\d_]*=[^=]/u.test(withoutQuotes(key)))
      logger?.warn(
        'a quote, a comma or NAME= counts as part of an API key: if it is not, write only the key, one on each line',
        { place: keyLocation },
      );
    else if (variable === 'RPCNET_API_KEYS' && SHORT_KEY_PATTERN.test(withoutQuotes(key)))
      logger?.warn('an API key is so short that it may be a word of a comment: remove it, or use a longer one', {
        place: keyLocation,
      });
    // Different names can decode to the same replacement characters, which would give their keys
    // one owner.
    if (name?.includes('\uFFFD')) {
      logger?.warn('the name of an API key is not UTF-8 and is ignored: save the file as UTF-8', {
        place: keyLocation,
      });
      return [key];
    }
    return [name ? { key, name } : key];
  });
  if (file !== undefined && keys.length === 0)
    throw new RpcError('INVALID_ARGUMENT', `${file} has no API key: write one on a line`);
  return keys;
}

/**
 * Splits the value of an environment variable into entries at line ends and commas.
 * @throws RpcError if a comma could either separate two keys or be part of a comment
 */
function readEnvEntries(variable: string): string[] {
  const lines = (process.env[variable] ?? '').split(LINE_END);
  const hasKeys = lines.some((line) => /^[\s,]*[^\s,#]/u.test(line));
  return lines.flatMap((line, index) => {
    // A line that starts with `#` is a comment only if another line has a key. Otherwise a value
    // such as `#old,new` would be ignored completely, and the gateway would start without keys.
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
 * Whether the commas of a line clearly separate keys. A comma after a `#` could also be part of the
 * comment, as in `key1 # Smith, John`. A line is unambiguous in two cases:
 * - No entry follows the first comment, as in `key1, key2 # bob`.
 * - Every entry from the first comment on has the form `KEY # name`, with the same spacing after
 *   the `#`, as in `key1 # ada, key2 # bob`.
 */
function isUnambiguous(entries: readonly string[]): boolean {
  const firstCommentIndex = entries.findIndex((entry) => /(?:^|\s)#/u.test(entry));
  const entriesFromComment =
    firstCommentIndex < 0 ? [] : entries.slice(firstCommentIndex).filter((entry) => entry !== '');
  const commentPrefixes = entriesFromComment.map((entry) => /^[^\s#]\S*\s+(#\s?)[^#]+$/u.exec(entry)?.[1]);
  return (
    entriesFromComment.length <= 1 || commentPrefixes.every((mark) => mark !== undefined && mark === commentPrefixes[0])
  );
}

/**
 * Matches a suspiciously short key: fewer than eight characters, or a word of fewer than sixteen
 * letters. Only the keys of clients are checked, because those keys grant access to the gateway.
 */
const SHORT_KEY_PATTERN = /^(?:.{1,7}|[a-z]{1,15})$/iu;
const LINE_END = /\r\n?|\n/u;

async function readKeyFileText(file: string, variable: string): Promise<string> {
  try {
    return decodeFile(await readFile(file));
  } catch (cause) {
    // The user may have passed a key instead of a path. Any word can be a key, so the error quotes
    // the value only if it is clearly a path.
    if (!existsSync(file) && (!hasFileExtension(file) || /[,#]/u.test(file) || mayBeSecret(file)))
      throw new RpcError(
        'NOT_FOUND',
        `cannot find the file with the API keys: give its path, or put the keys themselves in ${variable}. The value is not shown because it may be secret`,
      );
    throw new RpcError('NOT_FOUND', `cannot read the API keys in ${file}: ${textOf(cause)}`, { cause });
  }
}
