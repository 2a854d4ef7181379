import type { X509Certificate } from 'node:crypto';
import type { Pem } from '../../base/interfaces/transport.ts';
import { expiryOf } from './peer-certificate.ts';
import { certificatesIn, subjectOf } from './pem.ts';
import { isSelfSigned } from './self-signed.ts';

/**
 * Describes the certificate of a chain that expires first. Once that certificate has expired, peers
 * refuse the whole chain.
 */
export interface ChainEnd {
  /** When the certificate expires, in milliseconds since 1970. */
  readonly expiresMs: number;
  /** The total length of the certificate's validity period. */
  readonly lifeMs: number;
  readonly subject: string;
  /** True if the certificate is that of an authority, and false if it is the leaf. */
  readonly isAuthority: boolean;
}

/**
 * Finds the certificate that expires first among the leaf of `cert` and its issuers, which may be
 * in `cert` or in `ca`. Unrelated authorities are ignored. If an authority was renewed with the
 * same name and key, the version that expires later is used. Returns undefined if `cert` contains
 * no certificate.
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
  const earliestToExpire = firstToExpire(leaf, { trusted: certificatesIn(ca), sent });
  const expiresMs = expiryOf(earliestToExpire);
  return {
    expiresMs,
    lifeMs: expiresMs - Date.parse(earliestToExpire.validFrom),
    subject: subjectOf(earliestToExpire),
    isAuthority: earliestToExpire !== leaf,
  };
}

/**
 * Returns how long before its expiry a certificate is reported as expiring: a quarter of its
 * lifetime, and 30 days at most. Short-lived certificates are usually renewed when a third of their
 * lifetime is left, so a timely renewal causes no report.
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
  // Use each issuer only once, because authorities that have signed each other would cause an
  // endless recursion.
  const isUnused = (other: X509Certificate): boolean => !issuers.includes(other);
  const unusedCertificates = { trusted: known.trusted.filter(isUnused), sent: known.sent.filter(isUnused) };
  const [latestToExpire] = issuers
    .map((issuer) => firstToExpire(issuer, unusedCertificates))
    .sort((a, b) => expiryOf(b) - expiryOf(a));
  return latestToExpire !== undefined && expiryOf(latestToExpire) <= expiryOf(certificate)
    ? latestToExpire
    : certificate;
}

const MAX_NOTICE_MS = 30 * 86_400_000;
