import { createSocket, type Socket } from 'node:dgram';
import { clearTimeout, setTimeout } from 'node:timers';
import type { HostPort } from '../../base/util/address.ts';

/**
 * Calls `onClosed` if the machine at an IP address reports that nothing listens on the UDP port
 * (ICMP port unreachable). Returns a function that stops watching.
 *
 * The QUIC engine receives such reports too. But they can be forged, so the engine still waits
 * three round trips for a response, and before the first response it assumes 333 ms per round trip
 * (RFC 9002, 6.2.2). This function trusts the first report, so use it only for clients that can
 * fall back to TLS.
 */
export function watchForClosedPort({ host, port }: HostPort, onClosed: () => void): () => void {
  let socket: Socket | undefined;
  const timer = setTimeout(() => {
    const probeSocket = createSocket(host.includes(':') ? 'udp6' : 'udp4');
    socket = probeSocket;
    // Other errors say nothing about the port.
    probeSocket.on('error', ({ code }: NodeJS.ErrnoException) => code === 'ECONNREFUSED' && onClosed());
    // The probe is an empty datagram, which a QUIC server ignores.
    probeSocket.once('connect', () => probeSocket.send(''));
    probeSocket.connect(port, host);
  }, PROBE_AFTER_MS);
  return () => {
    clearTimeout(timer);
    socket?.close();
  };
}

/**
 * The delay before the probe. A nearby server has responded by then, so no extra socket is needed.
 */
const PROBE_AFTER_MS = 20;
