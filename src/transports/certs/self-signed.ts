import type { X509Certificate } from 'node:crypto';
import type { Pem } from '../../base/interfaces/transport.ts';
import { parseCertificates } from './pem.ts';

/**
 * Whether a certificate is signed with its own key. Such a certificate is its own authority: a side
 * that has it as `ca`, or as `cert` without a `ca`, trusts it byte for byte, whatever names it has.
 * The holder of its key could sign any name anyway.
 */
export function isSelfSigned(certificate: X509Certificate): boolean {
  return certificate.issuer === certificate.subject && certificate.verify(certificate.publicKey);
}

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
