import { X509Certificate } from 'node:crypto';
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

/** Returns `ca` for `node:tls`, in which each self-signed certificate is trusted for servers and for clients, whatever purposes it lists. */
export function toOpenSslTrust(ca: Pem): string {
  return pemText(ca).replace(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----\n/g, (block) => {
    const certificate = new X509Certificate(block);
    const isRestricted = certificate.keyUsage !== undefined && isSelfSigned(certificate);
    return isRestricted ? pemBlock('TRUSTED CERTIFICATE', Buffer.concat([certificate.raw, TRUST_SETTINGS]).toString('base64')) : block;
  });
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
