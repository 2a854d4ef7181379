import { createServer, type Server as HttpServer } from 'node:http';
import { AddressCounts } from '../../base/util/address-counts.ts';

/**
 * Creates an HTTP server for short requests without a body. It limits connections and waiting
 * times.
 */
export function createHttpServer(): HttpServer {
  const timeouts = {
    headersTimeout: REQUEST_TIMEOUT_MS,
    requestTimeout: REQUEST_TIMEOUT_MS,
    connectionsCheckingInterval: 5_000,
  };
  const http = createServer(timeouts);
  const perAddress = new AddressCounts();
  http.maxConnections = MAX_CONNECTIONS;
  http.timeout = IDLE_TIMEOUT_MS;
  http.on('connection', (socket) => {
    const host = socket.remoteAddress ?? '';
    if (perAddress.of(host) >= MAX_CONNECTIONS_PER_ADDRESS) return void socket.destroy();
    socket.once('close', perAddress.add(host));
  });
  // Accepting can fail at any time, when the process has too many open files. The client sees an
  // error.
  http.on('error', () => undefined);
  return http;
}

const MAX_CONNECTIONS = 512;
/** One client must leave connections for health probes. */
const MAX_CONNECTIONS_PER_ADDRESS = 64;
const REQUEST_TIMEOUT_MS = 10_000;
const IDLE_TIMEOUT_MS = 60_000;
