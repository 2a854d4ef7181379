import type { IncomingHttpHeaders, OutgoingHttpHeaders } from 'node:http';
import { invalidArgument } from '../../../base/errors/expect.ts';

/**
 * Which web pages may call a gateway: those on loopback, those of desktop programs, and those of
 * the origins that it was given.
 */
export class Cors {
  readonly #origins: ReadonlySet<string>;

  /** @throws RpcError `INVALID_ARGUMENT` */
  constructor(origins: readonly string[]) {
    if (!Array.isArray(origins)) throw invalidArgument('cors', 'a list of origins', origins);
    this.#origins = new Set(origins.map(toOrigin));
  }

  allows(origin: string): boolean {
    return LOOPBACK.test(origin) || DESKTOP.test(origin) || this.#origins.has(origin) || this.#origins.has('*');
  }

  /** The headers of a response to a page that is allowed. */
  headersFor(origin: string): OutgoingHttpHeaders {
    return { 'access-control-allow-origin': origin, 'access-control-expose-headers': '*', vary: 'Origin' };
  }

  /** The further headers of the response to a preflight. */
  preflightHeaders(request: IncomingHttpHeaders): OutgoingHttpHeaders {
    return {
      'access-control-allow-methods': request['access-control-request-method'],
      // A wildcard would not cover `Authorization`.
      'access-control-allow-headers': request['access-control-request-headers'] ?? '*',
      'access-control-allow-private-network': 'true',
      'access-control-max-age': '7200',
    };
  }
}

/**
 * As a browser writes it: without a default port or a slash. @throws RpcError `INVALID_ARGUMENT`
 */
function toOrigin(text: string): string {
  if (text === '*') return text;
  const url = typeof text === 'string' && !text.includes('*') && URL.canParse(text) ? new URL(text) : undefined;
  if (url === undefined || url.host === '' || !/^\/?$/u.test(url.pathname + url.search))
    throw invalidArgument('cors', 'an origin such as https://app.example.com, or *', text);
  return `${url.protocol}//${url.host}`;
}

/**
 * The schemes that Ollama allows too. No web page can have them: a browser sends `null` for a file
 * or a sandboxed page.
 */
const DESKTOP = /^(?:app|file|tauri|vscode-file|vscode-webview):\/\//u;
const LOOPBACK = /^https?:\/\/(?:(?:[\w-]+\.)*localhost|127(?:\.\d{1,3}){3}|\[::1\]|0\.0\.0\.0)(?::\d+)?$/u;
