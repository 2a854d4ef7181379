import { performance } from 'node:perf_hooks';
import type { PeerCertificate } from '../../base/interfaces/transport.ts';
import { keepRecent } from '../../base/util/lists.ts';
import { identityKey, type OwnIdentity } from '../checked-options.ts';

/** A session ticket is reused only for a connection that matches in all of these fields. */
export interface TicketScope {
  /** The server's resolved IP address and port, as `host:port`. */
  readonly address: string;
  readonly serverName: string;
  readonly alpn: string;
  readonly identity: OwnIdentity;
}

/**
 * A cache for TLS session resumption, with the latest ticket of up to 256 servers. A handshake with
 * a ticket needs no certificates or signatures.
 *
 * Such a handshake does not check the server's certificate again. A ticket is therefore used only
 * with the `ca`, client certificate and server name for which it was issued, only until the
 * server's certificate expires, and for at most {@link MAX_AGE_MS} after that certificate was
 * checked (RFC 8446, 4.6.1 allows seven days).
 */
export class TicketStore {
  readonly #tickets = new Map<string, KeptTicket>();

  cacheKey({ address, serverName, alpn, identity }: TicketScope): string {
    return JSON.stringify([address, serverName, alpn, identityKey(identity)]);
  }

  find(cacheKey: string): KeptTicket | undefined {
    const storedTicket = this.#tickets.get(cacheKey);
    if (storedTicket === undefined) return undefined;
    if (performance.now() - storedTicket.server.checkedAt < MAX_AGE_MS && Date.now() < storedTicket.server.validToMs)
      return storedTicket;
    this.#tickets.delete(cacheKey);
    return undefined;
  }

  keep(cacheKey: string, kept: KeptTicket): void {
    keepRecent(this.#tickets, { key: cacheKey, value: kept, limit: MAX_TICKETS });
  }

  /** Forgets the ticket after a failed handshake. */
  drop(cacheKey: string): void {
    this.#tickets.delete(cacheKey);
  }
}

/**
 * A session ticket together with the server that issued it. The two are always stored as a pair,
 * because another server may have taken over the address by the time a ticket arrives.
 */
export interface KeptTicket {
  readonly ticket: Buffer;
  readonly server: CheckedServer;
}

/** What the client learned about the server in a full handshake. */
export interface CheckedServer {
  readonly certificate: PeerCertificate | undefined;
  /** When the certificate expires. */
  readonly validToMs: number;
  /** When the certificate was checked, on the monotonic clock. */
  readonly checkedAt: number;
}

const MAX_TICKETS = 256;

/**
 * How long tickets are used after a full handshake. This limits how long a certificate stays
 * trusted after its authority was replaced.
 */
const MAX_AGE_MS = 3_600_000;
