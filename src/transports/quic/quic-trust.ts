import type { X509Certificate } from 'node:crypto';
import { keepRecent } from '../../base/util/lists.ts';
import { expiryOf } from '../certs/peer-certificate.ts';
import { parseCertificates } from '../certs/pem.ts';
import { pemBlock } from '../certs/pem-text.ts';
import { isSelfSigned } from '../certs/self-signed.ts';
import { systemAuthorities } from '../certs/system-authorities.ts';
import type { NativeTlsOptions } from './quic-engine.ts';

/** The options that tell the QUIC engine which certificates to trust. */
export interface QuicTrust extends Pick<NativeTlsOptions, 'ca' | 'pins'> {
  /** When the next authority expires or becomes valid, in milliseconds since 1970. */
  readonly changesAt: number;
}

/**
 * Pins each certificate in `ca`, so that a peer can present it as its own, but lets only the
 * currently valid authorities sign others. The engine checks neither the dates nor the CA flag of
 * a trust anchor, so the result must be replaced at `changesAt`.
 */
export function trustOf(ca: Uint8Array): QuicTrust {
  const now = Date.now();
  const certificates = parseCertificates(ca, 'ca');
  const authorities = certificates.filter(isAuthority);
  const validAuthorities = authorities.filter((authority) => startOf(authority) <= now && now < expiryOf(authority));
  return {
    ca: Buffer.from(validAuthorities.join('\n') || KEYLESS_AUTHORITY),
    pins: certificates.map((certificate) => ({
      der: certificate.raw,
      validFromMs: startOf(certificate),
      validToMs: expiryOf(certificate),
      isSelfSigned: isSelfSigned(certificate),
    })),
    changesAt: Math.min(...authorities.flatMap((one) => [startOf(one), expiryOf(one)]).filter((date) => date > now)),
  };
}

/** Returns the trust of a client without `ca`. It is cached, because the system has many roots. */
export function systemTrust(): QuicTrust {
  const key = systemAuthorities().join('\n');
  const cached = SYSTEM_TRUST.get(key);
  const value = cached !== undefined && Date.now() < cached.changesAt ? cached : trustOf(Buffer.from(key));
  keepRecent(SYSTEM_TRUST, { key, value, limit: 1 });
  return value;
}

const SYSTEM_TRUST = new Map<string, QuicTrust>();

/** A root of version 1 has no extensions, so it counts without the CA flag, as in OpenSSL. */
function isAuthority(certificate: X509Certificate): boolean {
  return certificate.ca || (!certificate.raw.subarray(0, 12).includes(VERSION_FIELD) && isSelfSigned(certificate));
}

const startOf = (certificate: X509Certificate): number => Date.parse(certificate.validFrom);

/** The start of the DER field `version`, which a certificate of version 1 omits (RFC 5280, 4.1). */
const VERSION_FIELD = Buffer.from('a0030201', 'hex');

/**
 * Stands in for an empty list of authorities, which the engine refuses. It is a certificate for
 * `CN=none` whose other fields are empty. Without a public key, it can verify no signature.
 */
const KEYLESS_AUTHORITY = pemBlock('CERTIFICATE', 'MCMwHAIBATAAMAAwADAPMQ0wCwYDVQQDDARub25lMAAwAAMBAA==');
