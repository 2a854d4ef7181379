import { keepRecent } from '../../base/util/lists.ts';
import { expiryOf } from '../certs/peer-certificate.ts';
import { parseCertificates } from '../certs/pem.ts';
import { isSelfSigned } from '../certs/self-signed.ts';
import { systemAuthorities } from '../certs/system-authorities.ts';
import { type CheckedConnectOptions, identityKey, type OwnIdentity } from '../checked-options.ts';
import { loadEngine, mtuOf, type NativeIdentity, type NativeTlsOptions } from './quic-engine.ts';
import { identityError } from './quic-error.ts';

/** What a client shows to one server, with the session tickets from there. */
export interface QuicSession {
  readonly identity: NativeIdentity;
  /**
   * Milliseconds since 1970. A ticket stands for the last full handshake, and from then on there
   * has to be a new one.
   */
  expiresAt: number;
}

/**
 * Keeps the sessions with the latest servers, at most 256. They outlive the sockets, so that a
 * client which connects again needs no certificates and can send early data.
 *
 * A handshake with a ticket does not check the certificates again. So a ticket is never used with
 * another `ca`, own certificate or server name than it came with, never after one of the two
 * certificates has expired, and never for longer than {@link MAX_AGE_MS}.
 */
export class QuicSessions {
  readonly #sessions = new Map<string, QuicSession>();

  with(server: string, options: CheckedConnectOptions): QuicSession {
    const key = [server, identityKey(options.identity), options.alpn, options.idleTimeoutMs].join(' ');
    const known = this.#sessions.get(key);
    const value = known !== undefined && Date.now() < known.expiresAt ? known : createSession(server, options);
    keepRecent(this.#sessions, { key, value, limit: MAX_SESSIONS });
    return value;
  }
}

function createSession(server: string, { identity, alpn, idleTimeoutMs }: CheckedConnectOptions): QuicSession {
  const { QuicIdentity } = loadEngine();
  const [own] = identity.cert === undefined ? [] : parseCertificates(identity.cert, 'cert');
  const expiresAt = Math.min(Date.now() + MAX_AGE_MS, own === undefined ? Number.POSITIVE_INFINITY : expiryOf(own));
  const options = { ...identity, ...trusted(identity), alpn, idleTimeoutMs, mtu: mtuOf(server) };
  try {
    return { identity: new QuicIdentity(options), expiresAt };
  } catch (cause) {
    // With this code, a client may still fall back to TLS.
    throw identityError(cause, 'FAILED_PRECONDITION');
  }
}

/** Certificates in `ca` are trusted as authorities, and each also as the server's own. */
function trusted({ ca }: OwnIdentity): Pick<NativeTlsOptions, 'ca' | 'pins'> {
  if (ca === undefined) return { ca: Buffer.from(systemAuthorities().join('\n')) };
  return { ca, pins: pinsOf(ca) };
}

/** The certificates of a `ca`, as the engine compares them with that of a peer. */
export function pinsOf(ca: Uint8Array): NonNullable<NativeTlsOptions['pins']> {
  return parseCertificates(ca, 'ca').map((certificate) => ({
    der: certificate.raw,
    validFromMs: Date.parse(certificate.validFrom),
    validToMs: expiryOf(certificate),
    isSelfSigned: isSelfSigned(certificate),
  }));
}

const MAX_SESSIONS = 256;

/** How long a certificate can still be trusted after it was replaced. */
const MAX_AGE_MS = 3_600_000;
