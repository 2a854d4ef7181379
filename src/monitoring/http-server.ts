import { createServer, type Server as HttpServer } from 'node:http';
import type { Socket } from 'node:net';
import { AddressCounts } from '../util/address-counts.ts';

/** Creates an HTTP server for short requests without a body. It limits connections, and what each can cost in a turn of the event loop. */
export function createHttpServer(): HttpServer {
  const timeouts = { headersTimeout: REQUEST_TIMEOUT_MS, requestTimeout: REQUEST_TIMEOUT_MS, connectionsCheckingInterval: 5_000 };
  const http = createServer(timeouts);
  const perAddress = new AddressCounts();
  http.maxConnections = MAX_CONNECTIONS;
  http.timeout = IDLE_TIMEOUT_MS;
  http.on('connection', (socket) => {
    const host = socket.remoteAddress ?? '';
    if (perAddress.of(host) >= MAX_CONNECTIONS_PER_ADDRESS) return void socket.destroy();
    socket.once('close', perAddress.add(host));
    limitLines(socket);
  });
  // Accepting can fail at any time, when the process has too many open files. The client sees an error.
  http.on('error', () => undefined);
  return http;
}

/**
 * Disconnects a client that sends too many lines in one turn of the event loop. Node.js would parse megabytes of tiny requests or chunks at once, and it answers
 * invalid requests without telling the listener.
 */
function limitLines(socket: Socket): void {
  let lines = 0;
  const endTurn = (): void => {
    lines = 0;
  };
  socket.prependListener('data', (bytes: Buffer) => {
    if (lines === 0) setImmediate(endTurn);
    for (let at = bytes.indexOf('\n'); at !== -1 && lines <= MAX_LINES; at = bytes.indexOf('\n', at + 1)) lines++;
    if (lines <= MAX_LINES) return;
    socket.destroy();
    // The parser gets these bytes all the same. It stops at the first zero.
    bytes.fill(0);
  });
}

const MAX_CONNECTIONS = 512;
/** One client must leave room for probes. */
const MAX_CONNECTIONS_PER_ADDRESS = 64;
/** A browser behind a proxy sends about 30. */
const MAX_LINES = 128;
const REQUEST_TIMEOUT_MS = 10_000;
const IDLE_TIMEOUT_MS = 60_000;
