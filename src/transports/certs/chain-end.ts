import type { X509Certificate } from 'node:crypto';
import type { Pem } from '../../base/interfaces/transport.ts';
import { expiryOf } from './peer-certificate.ts';
import { parseCertificates, subjectOf } from './pem.ts';
import { isSelfSigned } from './self-signed.ts';

/** The certificate of a chain that expires first. Peers refuse the whole chain from then on. */
export interface ChainEnd {
  /** In milliseconds since 1970. */
  readonly expiresMs: number;
  /** For how long that certificate is valid in all. */
  readonly lifeMs: number;
  readonly subject: string;
  /** False if it is the leaf. */
  readonly isAuthority: boolean;
}

/**
 * Finds the earliest end among the leaf of `cert` and its issuers, which may be in `cert` or in
 * `ca`. Other authorities do not count, and of an authority that was renewed with the same name and
 * key, the later one counts. Undefined if `cert` has no certificate.
 */
export function findChainEnd({
  cert,
  ca,
}: {
  readonly cert?: Pem | undefined;
  readonly ca?: Pem | undefined;
}): ChainEnd | undefined {
  const [leaf, ...sent] = certificatesIn(cert);
  if (leaf === undefined) return undefined;
  const first = firstToExpire(leaf, { trusted: certificatesIn(ca), sent });
  const expiresMs = expiryOf(first);
  return {
    expiresMs,
    lifeMs: expiresMs - Date.parse(first.validFrom),
    subject: subjectOf(first),
    isAuthority: first !== leaf,
  };
}

/**
 * How long before its end a certificate is reported. Short-lived ones are usually renewed when a
 * third of their time is left.
 */
export function expiryNoticeMs(lifeMs: number = Number.POSITIVE_INFINITY): number {
  return Math.min(MAX_NOTICE_MS, lifeMs / 4);
}

function firstToExpire(
  certificate: X509Certificate,
  known: Record<'trusted' | 'sent', readonly X509Certificate[]>,
): X509Certificate {
  if (isSelfSigned(certificate)) return certificate;
  const isIssuer = (issuer: X509Certificate): boolean =>
    certificate.checkIssued(issuer) && certificate.verify(issuer.publicKey);
  // As in OpenSSL, an issuer in `ca` is preferred to one that comes with the certificate.
  const issuers = (known.trusted.some(isIssuer) ? known.trusted : known.sent).filter(isIssuer);
  // Authorities can have signed each other.
  const isUnused = (other: X509Certificate): boolean => !issuers.includes(other);
  const rest = { trusted: known.trusted.filter(isUnused), sent: known.sent.filter(isUnused) };
  const [latest] = issuers.map((issuer) => firstToExpire(issuer, rest)).sort((a, b) => expiryOf(b) - expiryOf(a));
  return latest !== undefined && expiryOf(latest) <= expiryOf(certificate) ? latest : certificate;
}

function certificatesIn(pem: Pem | undefined): readonly X509Certificate[] {
  try {
    return pem === undefined ? [] : parseCertificates(pem, 'cert');
  } catch {
    // The transport reports a wrong certificate, and the one in memory needs none.
    return [];
  }
}

const MAX_NOTICE_MS = 30 * 86_400_000;
