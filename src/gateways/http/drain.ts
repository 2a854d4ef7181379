import { once } from 'node:events';
import { createServer, type RequestListener, type Server, type ServerOptions, type ServerResponse } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { invalidArgument } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { formatAddress, listenWithIpv4Fallback, parseAddress } from '../../base/util/address.ts';
import { Deferred, waitFor } from '../../base/util/wait.ts';
import type { Runtime } from '../../rpc/runtime.ts';
import { bindError } from '../../transports/checked-options.ts';
import { cutOff } from './client-connection.ts';

/**
 * The requests and HTTP servers of a gateway, and their graceful shutdown.
 *
 * - *open* until {@link close}.
 * - *draining*: its servers accept no connection, and each connection ends after its response. A
 *   request that still arrives is served. Ends when nothing is left, or with the grace period.
 * - *closed*: requests are aborted with {@link GATEWAY_CLOSED}, new ones at once.
 */
export class Drain {
  readonly #runtime: Runtime;
  /** With their responses, if those are of Node.js. */
  readonly #running = new Map<AbortController, ServerResponse | undefined>();
  readonly #servers = new Set<Server>();
  readonly #sockets = new Set<Socket>();
  #state: 'open' | 'draining' | 'closed' = 'open';
  #idle: Deferred<void> | undefined;
  #closing: Promise<void> | undefined;
  #hasRequestTimeout = true;

  constructor(runtime: Runtime) {
    this.#runtime = runtime;
  }

  /**
   * Starts an HTTP server that closes with this, and returns its address. It leaves `100 Continue`
   * to the listener: see `bodyInvitation`.
   * @throws RpcError `INVALID_ARGUMENT` for a wrong address, `ALREADY_EXISTS` when the port is in
   * use, `CANCELLED` after {@link close}
   */
  listen(address: string, listener: RequestListener): Promise<string> {
    return listenWithIpv4Fallback(address, async (at) => {
      const parsed = typeof at === 'string' ? parseAddress(at) : undefined;
      if (parsed === undefined) throw invalidArgument('address', 'host:port, for example 127.0.0.1:8080', at);
      const http = createServer(SERVER_OPTIONS, listener).on('checkContinue', listener);
      http.on('connection', (socket) => {
        this.#sockets.add(socket.once('close', () => this.#sockets.delete(socket)));
        // The `close` that follows an error ends the request. Node.js does not listen for errors
        // during all of a socket's life.
        socket.on('error', () => undefined);
      });
      await once(http.listen(parsed.port, parsed.host), 'listening').catch((error: Error) => {
        throw bindError(error, { address: at, protocol: 'TCP' });
      });
      if (this.#state !== 'open') {
        http.close();
        throw new RpcError('CANCELLED', `The gateway was closed before it listened on ${at}`);
      }
      // Accepting can fail at any time, when the process has too many open files.
      http.on('error', ({ message }) =>
        this.#runtime.logger.warn('could not accept an HTTP connection', { reason: message }),
      );
      if (!this.#hasRequestTimeout) http.requestTimeout = 0;
      this.#servers.add(http);
      return formatAddress(parsed.host, (http.address() as AddressInfo).port);
    });
  }

  /**
   * Lets requests to its servers, now and later, take longer to arrive than the five minutes of
   * `node:http`.
   */
  removeRequestTimeout(): void {
    this.#hasRequestTimeout = false;
    for (const http of this.#servers) http.requestTimeout = 0;
  }

  /**
   * Counts a request until its response closes, or without one until {@link end}. Returns what
   * aborts its call.
   */
  begin(response?: ServerResponse): AbortController {
    const request = new AbortController();
    this.#running.set(request, response);
    // A request that is destroyed forgets its socket.
    const socket = response?.req.socket;
    response?.once('close', () => {
      // A stream has sent its headers before it could say `Connection: close`.
      if (this.#state !== 'open' && isHttp1(response)) socket?.destroySoon();
      this.end(request);
    });
    if (this.#state !== 'open') announceClose(response);
    if (this.#state === 'closed') request.abort(GATEWAY_CLOSED);
    return request;
  }

  /** Idempotent. */
  end(request: AbortController): void {
    this.#running.delete(request);
    if (this.#running.size === 0) this.#idle?.resolve();
  }

  /** Resolves when all responses are sent, at the latest a moment after `graceMs`. Idempotent. */
  close(graceMs: number = DEFAULT_GRACE_MS): Promise<void> {
    this.#closing ??= this.#close(graceMs);
    return this.#closing;
  }

  async #close(graceMs: number): Promise<void> {
    const { clock } = this.#runtime;
    this.#state = 'draining';
    for (const response of this.#running.values()) announceClose(response);
    // Clients open spare connections, and a server would wait for their first request.
    for (const socket of this.#sockets) if (socket.bytesRead === 0) socket.destroy();
    const serversClosed = Promise.all([...this.#servers].map((http) => new Promise((resolve) => http.close(resolve))));
    const drained = serversClosed.then(() => this.#whenIdle());
    if (graceMs > 0) await waitFor(drained, { clock, ms: graceMs });
    this.#state = 'closed';
    for (const request of this.#running.keys()) request.abort(GATEWAY_CLOSED);
    await waitFor(drained, { clock, ms: FAREWELL_MS });
    for (const response of this.#running.values()) if (response !== undefined) cutOff(response, GATEWAY_CLOSED);
    for (const socket of this.#sockets) socket.destroy();
    await serversClosed;
  }

  #whenIdle(): Promise<void> | undefined {
    this.#idle = this.#running.size === 0 ? undefined : new Deferred();
    return this.#idle?.promise;
  }
}

/** Why a request is aborted at the end of the grace period. */
export const GATEWAY_CLOSED: RpcError = new RpcError('UNAVAILABLE', 'The gateway is shutting down');

/** A busy connection would go on bringing new requests. */
function announceClose(response: ServerResponse | undefined): void {
  if (response !== undefined && isHttp1(response) && !response.headersSent) response.setHeader('connection', 'close');
}

function isHttp1({ req }: ServerResponse): boolean {
  return req.httpVersionMajor === 1;
}

/** The same grace period as a server's default. */
const DEFAULT_GRACE_MS = 10_000;

/** How long aborted requests have to send their error. */
const FAREWELL_MS = 1_000;

/**
 * Longer than clients and load balancers keep an idle connection, so that none is closed while a
 * request is on its way.
 */
const SERVER_OPTIONS: ServerOptions = { keepAliveTimeout: 75_000 };
