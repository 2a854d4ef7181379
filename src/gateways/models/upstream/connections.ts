import http, { type ClientRequest, type IncomingMessage, type RequestOptions } from 'node:http';
import https from 'node:https';
import type { Socket } from 'node:net';

/**
 * The connections to one model server. Some servers offer to keep a connection and then close it,
 * as llama.cpp does after each stream. A request on such a connection fails like one that has
 * crashed its server, so that must not happen in the first place:
 *
 * - A connection ends after a stream or an error status.
 * - Other connections are reused once the server has kept one open for {@link IDLE_MS}.
 */
export class Connections {
  readonly #protocol: typeof http | typeof https;
  /**
   * For connections that serve one request. Its `keepAlive` turns on the TCP probes that notice a
   * dead machine.
   */
  readonly #single: http.Agent;
  #pool: http.Agent | undefined;
  #isTrying = false;
  /**
   * Whether the latest response was plain. A trial takes an agent of its own, which a server that
   * only streams would waste.
   */
  #wasPlain = false;

  constructor(isSecure: boolean) {
    this.#protocol = isSecure ? https : http;
    this.#single = new this.#protocol.Agent({ keepAlive: true });
  }

  /**
   * A health check gets a connection of its own, because a server that has closed its port may
   * still answer on older ones.
   */
  request(options: RequestOptions, isHealthCheck: boolean): ClientRequest {
    const isTrial = !isHealthCheck && this.#pool === undefined && this.#wasPlain && !this.#isTrying;
    const pool = isTrial
      ? new this.#protocol.Agent({ keepAlive: true, timeout: IDLE_MS })
      : isHealthCheck
        ? undefined
        : this.#pool;
    const request = this.#protocol.request(Object.assign(options, { agent: pool ?? this.#single }));
    // When a server responds before it has read the body, Node.js 20 and 22 report the failed write
    // to a socket without a listener.
    if (!request.reusedSocket) request.once('socket', (socket) => socket.on('error', ignore));
    // The server may have been restarted as another program.
    request.on('error', ({ code }: NodeJS.ErrnoException) => {
      if (code === 'ECONNREFUSED') this.#pool = undefined;
    });
    request.on('response', (response) => {
      const { socket } = response;
      // The agent's timeout is for idle connections, and would be restarted by each token. The
      // agent sets it again after the response.
      socket.setTimeout(0);
      if (!isHealthCheck) this.#wasPlain = isPlain(response);
      if (pool === undefined || !this.#wasPlain || (isTrial && this.#isTrying))
        request.once('close', () => socket.destroy());
      else if (isTrial) this.#try(pool, request, socket);
    });
    return request;
  }

  /**
   * Leaves a connection idle after its response, and adopts its agent as the pool if the server
   * does not close it.
   */
  #try(agent: http.Agent, request: ClientRequest, socket: Socket): void {
    this.#isTrying = true;
    socket.once('close', () => {
      this.#isTrying = false;
    });
    request.once('close', () =>
      socket.once('timeout', () => {
        this.#pool ??= agent;
      }),
    );
  }
}

/** Whether a response is neither an error nor a stream. */
function isPlain({
  statusCode = 0,
  headers: { 'content-type': type = '', 'content-length': length },
}: IncomingMessage): boolean {
  return (
    statusCode < 400 &&
    (length === undefined ? type.startsWith('application/json') : !/event-stream|ndjson/iu.test(type))
  );
}

function ignore(): void {
  // The request or its response reports every error that matters.
}

/**
 * Shorter than the 2 s after which gunicorn closes an idle connection. uvicorn and llama.cpp wait
 * for 5 s.
 */
const IDLE_MS = 1_000;
