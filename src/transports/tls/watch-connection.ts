/**
 * A watch connection is an idle TLS connection beside a QUIC connection, through which a caller
 * learns that a worker's process has ended. UDP reports that only by ICMP, and a killed container
 * sends none, because its address disappears with it. The kernel does close the TCP sockets of the
 * process first, with a FIN.
 *
 * The FIN is a hint and never proof, because a proxy also sends one when it closes an idle
 * connection. A blocked worker could not refute that hint. So the server greets the client with the
 * addresses that it sees, and the client drops the connection if it sees other addresses. A reset
 * is no hint, because firewalls send resets.
 */
import { clearTimeout, setTimeout } from 'node:timers';
import type { TLSSocket } from 'node:tls';
import { formatPeerAddress } from '../checked-options.ts';

/** The protocol that a watch connection names in its TLS handshake. */
export const WATCH_ALPN = 'rpcnet-watch/1';
/**
 * The most watch connections that a node opens, and that it accepts. Each takes a file descriptor.
 */
export const MAX_WATCH_CONNECTIONS = 200;

/** Serves a watch connection. The client must send nothing. */
export function serveWatchConnection(socket: TLSSocket): void {
  socket.setKeepAlive(true, KEEP_ALIVE_MS).once('data', () => socket.destroy());
  socket.write(addressesOf(socket).reverse().join());
}

/** The watch connections that one transport opens. */
export class WatchConnections {
  readonly #timers = new Set<NodeJS.Timeout>();
  readonly #sockets = new Set<TLSSocket>();

  /**
   * Calls `connect` soon, and `onEnd` at the server's FIN. Returns a function that stops watching.
   */
  open(connect: () => TLSSocket, onEnd: () => void): () => void {
    let socket: TLSSocket | undefined;
    const timer = setTimeout(
      () => {
        this.#timers.delete(timer);
        if (this.#sockets.size >= MAX_WATCH_CONNECTIONS) return;
        try {
          socket = connect();
          this.#watch(socket, onEnd);
        } catch {
          // QUIC works without a watch connection, also with a certificate that OpenSSL cannot use.
        }
      },
      OPEN_AFTER_MS + SPACING_MS * this.#timers.size,
    );
    this.#timers.add(timer.unref());
    return () => {
      clearTimeout(timer);
      this.#timers.delete(timer);
      socket?.destroy();
    };
  }

  #watch(socket: TLSSocket, onEnd: () => void): void {
    this.#sockets.add(socket.unref());
    socket.on('close', () => this.#sockets.delete(socket));
    // After an error, the QUIC connection continues without a watch connection.
    socket.on('error', () => undefined).setTimeout(GREETING_TIMEOUT_MS, () => socket.destroy());
    socket.once('data', (greeting: Buffer) => {
      if (greeting.toString() !== addressesOf(socket).join()) return void socket.destroy();
      socket.setTimeout(0).setKeepAlive(true, KEEP_ALIVE_MS).once('end', onEnd);
    });
  }
}

function addressesOf({ localAddress = '', localPort = 0, remoteAddress = '', remotePort = 0 }: TLSSocket): string[] {
  return [formatPeerAddress(localAddress, localPort), formatPeerAddress(remoteAddress, remotePort)];
}

/** The second handshake must not delay the first calls, and a short-lived connection needs none. */
const OPEN_AFTER_MS = 1_000;
/** Spreads the handshakes of connections that opened together over many event-loop iterations. */
const SPACING_MS = 10;
/** As long as a server waits for a handshake. */
const GREETING_TIMEOUT_MS = 10_000;
/** TCP keepalive frees the socket of a vanished peer, and keeps a firewall's state alive. */
const KEEP_ALIVE_MS = 60_000;
