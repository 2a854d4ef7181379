import { TLSSocket } from 'node:tls';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Transport } from '../../base/interfaces/transport.ts';
import { CheckedIdentities, checkConnectOptions, expectAddress } from '../checked-options.ts';
import { TicketStore } from './ticket-store.ts';
import { connectVerified, dialTls, TlsContexts } from './tls-dial.ts';
import { listenTls } from './tls-listener.ts';
import { WATCH_ALPN, WatchConnections } from './watch-connection.ts';

/**
 * TLS 1.3 on TCP, for networks that block UDP and for machines on which the QUIC engine does not
 * run.
 *
 * A connection is one socket with one lane. More lanes would not help, because a lost packet delays
 * everything on the socket anyway. Each transport object keeps its own session tickets, which make
 * later connections to the same server faster.
 */
export function tlsTransport(): Transport {
  const dialCaches = { tickets: new TicketStore(), contexts: new TlsContexts(), identities: new CheckedIdentities() };
  const watchConnections = new WatchConnections();
  return {
    name: 'tls',
    listen: async (options) => {
      expectKeyExport();
      return listenTls(options);
    },
    connect: async (address, options, signal) => {
      expectKeyExport();
      return dialTls({ address, options, ...dialCaches, signal });
    },
    watchProcess: (address, options, onEnd) =>
      watchConnections.open(() => {
        const { identity, serverName } = checkConnectOptions(options, dialCaches.identities);
        const secureContext = dialCaches.contexts.get(identity);
        return connectVerified(serverName, {
          ...expectAddress(address, 1),
          secureContext,
          ALPNProtocols: [WATCH_ALPN],
        });
      }, onEnd),
  };
}

/** Throws if the runtime lacks `exportKeyingMaterial`, as Deno does. The close record needs it. */
function expectKeyExport(): void {
  if (typeof TLSSocket.prototype.exportKeyingMaterial === 'function') return;
  throw new RpcError(
    'FAILED_PRECONDITION',
    'This runtime has no TLSSocket.exportKeyingMaterial(), which RpcNet needs. Use Node.js or Bun',
  );
}
