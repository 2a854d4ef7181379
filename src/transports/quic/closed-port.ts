import { createSocket, type Socket } from 'node:dgram';
import { clearTimeout, setTimeout } from 'node:timers';
import type { HostPort } from '../../base/util/address.ts';

/**
 * Calls `onClosed` if the machine at an IP address reports that nothing listens on the UDP port.
 * Returns a function that stops watching.
 *
 * The engine gets such reports too, but they can be forged, so it waits three round trips for an
 * answer. Before the first answer it assumes 333 ms for each (RFC 9002, 6.2.2). This believes the
 * first report, and so is only for clients that can try TLS instead.
 */
export function watchForClosedPort({ host, port }: HostPort, onClosed: () => void): () => void {
  let socket: Socket | undefined;
  const timer = setTimeout(() => {
    const probe = createSocket(host.includes(':') ? 'udp6' : 'udp4');
    socket = probe;
    // Other errors say nothing about the port.
    probe.on('error', ({ code }: NodeJS.ErrnoException) => code === 'ECONNREFUSED' && onClosed());
    // A server drops an empty datagram.
    probe.once('connect', () => probe.send(''));
    probe.connect(port, host);
  }, PROBE_AFTER_MS);
  return () => {
    clearTimeout(timer);
    socket?.close();
  };
}

/** A server nearby has answered by then, and costs no additional socket. */
const PROBE_AFTER_MS = 20;
