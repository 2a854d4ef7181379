import type { Clock, ScheduledTask } from '../base/interfaces/environment.ts';
import type { Peer } from '../base/interfaces/transport.ts';

/**
 * Runs `task` when the certificate of a peer has expired, because TLS checks the dates only in the
 * handshake. Returns undefined if the peer has no certificate that expires.
 */
export function scheduleAtExpiry({ certificate }: Peer, clock: Clock, task: () => void): ScheduledTask | undefined {
  if (certificate?.expiresAt === undefined) return undefined;
  // A handshake still accepts the certificate during its last second (RFC 5280, 4.1.2.5).
  return clock.schedule(Math.max(0, certificate.expiresAt + 1_000 - clock.wallNow()), task, { unref: true });
}
