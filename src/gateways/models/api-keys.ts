import { createHash } from 'node:crypto';
import type { IncomingHttpHeaders } from 'node:http';
import { invalidSecret } from '../../base/errors/expect.ts';
import { RequestError } from './relay/openai-error.ts';

/**
 * A key that clients may use. The log and the metrics show its `name`, and for a plain string its
 * position, such as `key-2`.
 */
export type ApiKey = string | { readonly key: string; readonly name: string };

/** The keys of a gateway. */
export class ApiKeys {
  /** By hash, so that the time of a lookup says nothing about a key. */
  readonly #names = new Map<string, string>();

  /** @throws RpcError `INVALID_ARGUMENT` */
  constructor(keys: readonly ApiKey[]) {
    const expected = 'a list of keys or of { key, name }, each key one word of ASCII characters';
    if (!Array.isArray(keys)) throw invalidSecret('apiKeys', expected);
    for (const [index, entry] of (keys as readonly ApiKey[]).entries()) {
      const { key, name } =
        typeof entry === 'object' && entry !== null ? entry : { key: entry, name: `key-${index + 1}` };
      if (!isKey(key) || typeof name !== 'string') throw invalidSecret('apiKeys', expected);
      this.#names.set(hashOf(key), name);
      // A client that reads the same file or variable may send the quotes too.
      const bare = hashOf(withoutQuotes(key));
      if (!this.#names.has(bare)) this.#names.set(bare, name);
    }
  }

  /** Whether clients need no key. */
  get isEmpty(): boolean {
    return this.#names.size === 0;
  }

  /**
   * Returns the name of a request's key; undefined if none is needed. @throws RequestError with
   * status 401
   */
  expect({ authorization = '', 'x-api-key': plain }: IncomingHttpHeaders): string | undefined {
    if (this.isEmpty) return undefined;
    const keys = [/^bearer +(\S+)$/iu.exec(authorization)?.[1], plain].filter(isKey);
    const name = keys.map((key) => this.#names.get(hashOf(key))).find((found) => found !== undefined);
    if (name !== undefined) return name;
    const message =
      keys.length === 0
        ? 'Send an API key in the header "Authorization: Bearer KEY" or "x-api-key: KEY"'
        : 'The API key is wrong';
    throw new RequestError(401, 'invalid_api_key', { message, headers: { 'www-authenticate': 'Bearer' } });
  }
}

/** Whether a value can be sent as a bearer token. */
export function isKey(key: unknown): key is string {
  return typeof key === 'string' && /^[\x21-\x7e]+$/u.test(key);
}

/** Removes a pair of quotes around a whole key. */
export function withoutQuotes(key: string): string {
  return /^(["'])([^"']+)\1$/u.exec(key)?.[2] ?? key;
}

function hashOf(key: string): string {
  return createHash('sha256').update(key).digest('base64');
}
