import type { X509Certificate } from 'node:crypto';
import type { Pem } from '../../base/interfaces/transport.ts';
import { parseCertificates } from './pem.ts';

/**
 * Returns whether a certificate is signed with its own key. Such a certificate is its own
 * authority.
 *
 * A server or client trusts a self-signed certificate that is in its `ca`. If it has no `ca`, it
 * trusts its own self-signed `cert`. A peer that presents exactly that certificate is accepted,
 * whatever names the certificate contains. Checking the names would add no security, because the
 * holder of the key could sign a certificate for any name.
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
    // An invalid certificate is reported by the transport, and the in-memory transport needs none.
    return undefined;
  }
}
