import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import type { Peer } from '../../base/interfaces/transport.ts';

/** Runs `task` when a peer's certificate expires, because TLS checks dates only in a handshake. */
export function scheduleAtExpiry({ certificate }: Peer, clock: Clock, task: () => void): ScheduledTask | undefined {
  if (certificate?.expiresAt === undefined) return undefined;
  // A handshake still accepts the certificate during its last second (RFC 5280, 4.1.2.5).
  return clock.schedule(Math.max(0, certificate.expiresAt + 1_000 - clock.wallNow()), task, { unref: true });
}
