import type { X509Certificate } from 'node:crypto';
import type { Pem } from '../ports/transport.ts';
import { parseCertificates } from './pem.ts';
import { pemBlock, pemText } from './pem-text.ts';

/**
 * Whether a certificate is signed with its own key. Such a certificate is its own authority: a side that has it as `ca`, or as `cert` without a `ca`, trusts it
 * byte for byte, whatever names it has. The holder of its key could sign any name anyway.
 */
export function isSelfSigned(certificate: X509Certificate): boolean {
  return certificate.issuer === certificate.subject && certificate.verify(certificate.publicKey);
}

/** Returns `ca` for `node:tls`. If it has this side's own self-signed certificate, that is trusted for servers and for clients, whatever purposes it lists. */
export function toOpenSslTrust(ca: Pem, cert: Pem | undefined): string {
  const own = findSelfSigned(cert);
  if (own?.keyUsage === undefined) return pemText(ca);
  const trusted = pemBlock('TRUSTED CERTIFICATE', Buffer.concat([own.raw, TRUST_SETTINGS]).toString('base64'));
  return pemText(ca).replace(pemText(String(own)), trusted);
}

/** What `openssl x509 -addtrust serverAuth -addtrust clientAuth` appends. */
const TRUST_SETTINGS = Buffer.from('3016301406082b0601050507030106082b06010505070302', 'hex');

/** The first certificate of `cert` if it is self-signed. */
export function findSelfSigned(cert: Pem | undefined): X509Certificate | undefined {
  try {
    const [leaf] = parseCertificates(cert ?? '', 'cert');
    return isSelfSigned(leaf) ? leaf : undefined;
  } catch {
    // The transport reports a wrong certificate, and the one in memory needs none.
    return undefined;
  }
}
