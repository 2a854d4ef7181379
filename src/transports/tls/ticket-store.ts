import { performance } from 'node:perf_hooks';
import type { PeerCertificate } from '../../base/interfaces/transport.ts';
import { keepRecent } from '../../base/util/lists.ts';
import { identityKey, type OwnIdentity } from '../checked-options.ts';

/** A ticket serves only for connections that are equal in all of this. */
export interface TicketScope {
  /** `host:port` of the server, resolved. */
  readonly address: string;
  readonly serverName: string;
  readonly alpn: string;
  readonly identity: OwnIdentity;
}

/**
 * Keeps the latest session ticket of each server, at most 256. With it a handshake needs no
 * certificates and signatures.
 *
 * A handshake with a ticket does not check the certificate again. So a ticket is never used with
 * another `ca`, own certificate or server name than it came with, not after the certificate has
 * expired, and not when it was last checked longer than {@link MAX_AGE_MS} ago (RFC 8446, 4.6.1
 * allows seven days).
 */
export class TicketStore {
  readonly #tickets = new Map<string, KeptTicket>();

  /** The key for the tickets of a scope. */
  slot({ address, serverName, alpn, identity }: TicketScope): string {
    return JSON.stringify([address, serverName, alpn, identityKey(identity)]);
  }

  find(slot: string): KeptTicket | undefined {
    const kept = this.#tickets.get(slot);
    if (kept === undefined) return undefined;
    if (performance.now() - kept.server.checkedAt < MAX_AGE_MS && Date.now() < kept.server.validToMs) return kept;
    this.#tickets.delete(slot);
    return undefined;
  }

  keep(slot: string, kept: KeptTicket): void {
    keepRecent(this.#tickets, { key: slot, value: kept, limit: MAX_TICKETS });
  }

  /** Forgets the ticket after a failed handshake. */
  drop(slot: string): void {
    this.#tickets.delete(slot);
  }
}

/**
 * A ticket with the server that issued it. Another server may have the address by the time a ticket
 * arrives, so the two are never kept apart.
 */
export interface KeptTicket {
  readonly ticket: Buffer;
  readonly server: CheckedServer;
}

/** What a full handshake showed of the server. */
export interface CheckedServer {
  readonly certificate: PeerCertificate | undefined;
  /** When the certificate expires. */
  readonly validToMs: number;
  /** When the certificate was checked, on the monotonic clock. */
  readonly checkedAt: number;
}

const MAX_TICKETS = 256;

/** How long a certificate can still be trusted after its authority was replaced. */
const MAX_AGE_MS = 3_600_000;
