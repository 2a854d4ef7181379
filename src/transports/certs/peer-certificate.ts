import { X509Certificate } from 'node:crypto';
import type { TLSSocket } from 'node:tls';
import type { PeerCertificate } from '../../base/interfaces/transport.ts';
import { isSelfSigned } from './self-signed.ts';

/** Converts a verified X.509 certificate into the `PeerCertificate` that handlers see. */
export function toPeerCertificate(certificate: X509Certificate): PeerCertificate {
  return {
    commonName: commonNameOf(certificate.subject),
    subjectNames: splitSubjectNames(certificate.subjectAltName),
    fingerprint256: certificate.fingerprint256,
    raw: certificate.raw,
    expiresAt: expiryOf(certificate),
    ...(isSelfSigned(certificate) ? { isSelfSigned: true } : {}),
  };
}

/**
 * Returns the certificate that the peer presented. This avoids `getPeerX509Certificate()`, which on
 * Node.js 20 and 22 never frees the chain that came with the certificate.
 */
export function certificateOf(socket: TLSSocket): X509Certificate | undefined {
  const certificateDer: Buffer | undefined = socket.getPeerCertificate()?.raw;
  return certificateDer === undefined ? undefined : new X509Certificate(certificateDer);
}

/**
 * Returns when a certificate expires, in milliseconds since 1970. Callers need this for resumed
 * sessions, in which TLS does not check the certificate's dates again.
 */
export function expiryOf(certificate: X509Certificate): number {
  return Date.parse(certificate.validTo);
}

/**
 * Extracts the common name from a subject as Node.js formats it. Node.js puts attributes on
 * separate lines (`O=Example\nCN=localhost`), joins the attributes of one RDN with ` + `, escapes
 * special characters with `\`, and writes control characters in hex.
 */
function commonNameOf(subject: string | undefined): string {
  const commonNameAttribute = subject?.split(/\n| \+ /).find((attribute) => attribute.startsWith('CN='));
  const unescapeMatch = (_: string, hex: string | undefined, other: string): string =>
    hex ? String.fromCharCode(Number.parseInt(hex, 16)) : other;
  return commonNameAttribute === undefined
    ? ''
    : commonNameAttribute.slice('CN='.length).replace(/\\(?:([0-9A-F]{2})|(.))/g, unescapeMatch);
}

/**
 * Splits the subject alternative names as Node.js formats them. Node.js writes a name with commas
 * or other special characters as a JSON string, and returns null if it cannot read the names.
 */
function splitSubjectNames(text: string | null | undefined): readonly string[] {
  const names = text?.match(SUBJECT_NAME_PATTERN) ?? [];
  return names.map((name) => {
    const quoteIndex = name.indexOf(':"');
    return quoteIndex === -1 ? name : name.slice(0, quoteIndex + 1) + String(JSON.parse(name.slice(quoteIndex + 1)));
  });
}

const SUBJECT_NAME_PATTERN = /[^,\s][^,"]*(?:"(?:[^"\\]|\\.)*")?/g;
