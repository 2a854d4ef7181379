import { once } from 'node:events';
import type { ClientRequest, IncomingMessage, RequestOptions } from 'node:http';
import { unescape as decodeEscapes } from 'node:querystring';
import { json } from 'node:stream/consumers';
import { urlToHttpOptions } from 'node:url';
import { invalidArgument, invalidSecret } from '../../../base/errors/expect.ts';
import { formatAddress } from '../../../base/util/address.ts';
import { isKey } from '../api-keys.ts';
import type { RelayedRequest } from '../relay/relay-method.ts';
import { Connections } from './connections.ts';
import { NO_BYTES } from './upstream-call.ts';

/** The address of a model server, its credentials, and the connections to it. */
export class Upstream {
  /** Grows whenever the server sends anything. */
  heard = 0;
  readonly #url: URL;
  readonly #basePath: string;
  readonly #authorization: string | undefined;
  readonly #address: Pick<RequestOptions, 'hostname' | 'port'>;
  readonly #connections: Connections;

  /**
   * A key comes before a password in the URL. Either replaces the client's credentials. @throws
   * RpcError `INVALID_ARGUMENT`
   */
  constructor(url: string | URL, apiKey: string | undefined) {
    if (!URL.canParse(String(url)) || !/^https?:$/u.test(new URL(url).protocol))
      throw invalidArgument(
        'the URL of the server',
        'one such as http://127.0.0.1:8000',
        String(url).replace(/[^/].*@/su, '…@'),
      );
    if (apiKey !== undefined && !isKey(apiKey)) throw invalidSecret('apiKey', 'one word of ASCII characters');
    this.#url = new URL(url);
    const { username, password, protocol, pathname, origin } = this.#url;
    const login =
      username || password
        ? Buffer.from(`${decodeEscapes(username)}:${decodeEscapes(password)}`).toString('base64')
        : undefined;
    this.#authorization = apiKey === undefined ? login && `Basic ${login}` : `Bearer ${apiKey}`;
    // People know their server by the base URL of OpenAI clients.
    this.#basePath = pathname.replace(/(?:\/v1)?\/*$/u, '');
    const { hostname, port } = urlToHttpOptions(new URL(origin));
    this.#address = { hostname, port };
    this.#connections = new Connections(protocol === 'https:');
  }

  /**
   * `host:port` for operators. `ownHost` stands in for a loopback address, which would be the same
   * for the servers of all machines.
   */
  nameOn(ownHost: string | undefined): string {
    const { hostname, port, protocol } = this.#url;
    const isLocal = LOCAL_HOST.test(hostname);
    const number = Number(port || (protocol === 'https:' ? 443 : 80));
    return (
      (isLocal && ownHost !== undefined ? formatAddress(ownHost, number) : `${hostname}:${number}`) + this.#basePath
    );
  }

  /** Whether a request goes to the server with credentials of its client. */
  passesCredentials({ headers }: RelayedRequest): boolean {
    return (
      this.#authorization === undefined && headers.some(([name]) => name === 'authorization' || name === 'x-api-key')
    );
  }

  /**
   * Returns a `Location` that points at the server as a path, which leads a client back through the
   * gateway.
   */
  publicLocation(location: string): string {
    const own = this.#url;
    const url =
      /^(?:https?:)?\//iu.test(location) && URL.canParse(location, own.href) ? new URL(location, own) : undefined;
    const isOwn =
      url?.port === own.port && (url.hostname === own.hostname || (LOCAL_HOST.test(url.hostname) && own.port !== ''));
    if (url === undefined || !isOwn) return location;
    const path = url.pathname.startsWith(`${this.#basePath}/`)
      ? url.pathname.slice(this.#basePath.length)
      : url.pathname;
    // Two slashes would name another host.
    return path.replace(/^\/+/u, '/') + url.search + url.hash;
  }

  /**
   * The status of a `GET`, and its body if that is JSON. @throws Error with the `code` of the
   * failure, `ABORT_ERR` after five seconds
   */
  async get(path: string): Promise<{ readonly status: number; readonly body: unknown }> {
    const signal = AbortSignal.timeout(GET_TIMEOUT_MS);
    const request = this.send({ method: 'GET', target: path, headers: [], body: NO_BYTES }, signal);
    // A health check must not keep a process alive that has closed.
    request.on('socket', (socket) => socket.unref());
    const [response] = (await once(request, 'response')) as [IncomingMessage];
    this.heard++;
    const body = await json(response).catch(() => signal.throwIfAborted());
    return { status: response.statusCode as number, body };
  }

  /**
   * Starts a request. Only health checks have a `signal`. @throws Error for a target or a header
   * that HTTP does not allow
   */
  send({ method, target, headers, body }: RelayedRequest, signal?: AbortSignal): ClientRequest {
    // The target is never resolved against the URL, so it cannot name another server.
    const { hostname, port } = this.#address;
    const options = { hostname, port, method, path: this.#basePath + target, signal };
    const request = this.#connections.request(options, signal !== undefined);
    const authorization = this.#authorization;
    try {
      for (const [name, value] of headers)
        if (authorization === undefined || name !== 'x-api-key') request.appendHeader(name, value);
      if (authorization !== undefined) request.setHeader('authorization', authorization);
      if (body.length > 0) request.setHeader('content-length', body.length);
    } catch (error) {
      request.destroy();
      throw error;
    }
    // If Node.js knows the length before it writes `Content-Disposition`, it encodes that header
    // again, which can make a line break of a letter. So the length is the last header, and the
    // body does not go with `end`.
    if (body.length > 0) request.write(body);
    return request.end();
  }
}

const LOCAL_HOST = /^(?:localhost|127\.[\d.]+|\[::1?\]|0\.0\.0\.0)$/u;
const GET_TIMEOUT_MS = 5_000;
