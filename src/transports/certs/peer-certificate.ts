import { X509Certificate } from 'node:crypto';
import type { TLSSocket } from 'node:tls';
import type { PeerCertificate } from '../../base/interfaces/transport.ts';
import { isSelfSigned } from './self-signed.ts';

/** Converts a verified certificate. */
export function toPeerCertificate(certificate: X509Certificate): PeerCertificate {
  return {
    commonName: commonNameOf(certificate.subject),
    subjectNames: splitSubjectNames(certificate.subjectAltName),
    fingerprint256: certificate.fingerprint256,
    raw: certificate.raw,
    ...(isSelfSigned(certificate) ? { isSelfSigned: true } : {}),
  };
}

/**
 * The certificate that the peer showed. On Node.js 20 and 22, `getPeerX509Certificate()` never
 * frees the chain that came with it.
 */
export function certificateOf(socket: TLSSocket): X509Certificate | undefined {
  const raw: Buffer | undefined = socket.getPeerCertificate()?.raw;
  return raw === undefined ? undefined : new X509Certificate(raw);
}

/**
 * When a certificate expires, in milliseconds since 1970. A resumed session does not check that
 * again.
 */
export function expiryOf(certificate: X509Certificate): number {
  return Date.parse(certificate.validTo);
}

/**
 * Node.js writes attributes on lines (`O=Example\nCN=localhost`), joins those of one RDN with
 * ` + `, and escapes special characters with `\`, control characters in hex.
 */
function commonNameOf(subject: string | undefined): string {
  const line = subject?.split(/\n| \+ /).find((attribute) => attribute.startsWith('CN='));
  const unescaped = (_: string, hex: string | undefined, other: string): string =>
    hex ? String.fromCharCode(Number.parseInt(hex, 16)) : other;
  return line === undefined ? '' : line.slice('CN='.length).replace(/\\(?:([0-9A-F]{2})|(.))/g, unescaped);
}

/**
 * Node.js puts names with commas or other special characters in JSON quotes. It returns null for
 * names that it cannot read.
 */
function splitSubjectNames(text: string | null | undefined): readonly string[] {
  const names = text?.match(SUBJECT_NAME) ?? [];
  return names.map((name) => {
    const quote = name.indexOf(':"');
    return quote === -1 ? name : name.slice(0, quote + 1) + String(JSON.parse(name.slice(quote + 1)));
  });
}

const SUBJECT_NAME = /[^,\s][^,"]*(?:"(?:[^"\\]|\\.)*")?/g;
