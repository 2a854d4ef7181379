import type { X509Certificate } from 'node:crypto';
import type { Pem } from '../../base/interfaces/transport.ts';
import { parseCertificates } from './pem.ts';
import { pemBlock, pemText } from './pem-text.ts';
import { findSelfSigned, isSelfSigned } from './self-signed.ts';

/**
 * Converts `ca` into the form to pass to `node:tls`. If `ca` contains the local side's own
 * self-signed certificate, that certificate is marked as trusted for both servers and clients,
 * whatever purposes it lists.
 */
export function toOpenSslTrust(ca: Pem, cert: Pem | undefined): string {
  const ownCertificate = findSelfSigned(cert);
  return ownCertificate?.keyUsage === undefined ? pemText(ca) : markTrusted(pemText(ca), ownCertificate);
}

/**
 * Like {@link toOpenSslTrust}, but for a server. It also marks as trust anchors the intermediate
 * authorities whose issuer is not in `ca`, because a server would not accept them otherwise.
 */
export function toOpenSslServerTrust(ca: Pem, cert: Pem): string {
  const authorities = parseCertificates(ca, 'ca');
  const trustAnchors = authorities.filter(
    (certificate) =>
      certificate.ca &&
      !authorities.some((issuer) => certificate.checkIssued(issuer)) &&
      // Marking a certificate as trusted overrides its purposes, so mark only those that allow
      // client authentication.
      (certificate.keyUsage?.includes(CLIENT_AUTH_OID) ?? true),
  );
  return trustAnchors.reduce(markTrusted, toOpenSslTrust(ca, cert));
}

/**
 * Whether `ca` has a certificate that is not a root: an intermediate authority, or the pinned
 * certificate of a peer.
 */
export function hasIssuedCertificate(ca: Pem): boolean {
  return !parseCertificates(ca, 'ca').every(isSelfSigned);
}

function markTrusted(pem: string, certificate: X509Certificate): string {
  const trustedBlock = pemBlock(
    'TRUSTED CERTIFICATE',
    Buffer.concat([certificate.raw, TRUST_SETTINGS]).toString('base64'),
  );
  return pem.replace(pemText(String(certificate)), trustedBlock);
}

/**
 * The bytes that `openssl x509 -addtrust serverAuth -addtrust clientAuth` appends to a certificate.
 */
const TRUST_SETTINGS = Buffer.from('3016301406082b0601050507030106082b06010505070302', 'hex');
/** The extended key usage of client certificates: RFC 5280, 4.2.1.12. */
const CLIENT_AUTH_OID = '1.3.6.1.5.5.7.3.2';
