import type { Pem } from '../base/interfaces/transport.ts';
import { isValidForNode } from '../base/util/node-names.ts';
import type { ClusterOptions } from '../cluster/settings/options.ts';
import { parseCertificates } from '../transports/certs/pem.ts';

/**
 * Keeps clusters working whose certificate was created by `rpcnet certs` of commit 4b71be8. That
 * command wrote a single certificate for all nodes, which names no node id. If the local node has
 * such a certificate, the returned options accept any node id from peers that present exactly the
 * same certificate. Any other peer's certificate must name its node id.
 * @internal
 */
export function withSharedCertificate(options: ClusterOptions, cert: Pem): ClusterOptions {
  if (options?.authorize !== undefined || options?.joinToken !== undefined) return options;
  const sharedCertificate = findSharedCertificate(cert);
  if (sharedCertificate === undefined) return options;
  return {
    ...options,
    authorize: ({ nodeId, certificate }) =>
      certificate !== undefined && (sharedCertificate.equals(certificate.raw) || isValidForNode(certificate, nodeId)),
  };
}

function findSharedCertificate(cert: Pem): Buffer | undefined {
  try {
    const [{ issuer, raw }] = parseCertificates(cert, 'cert');
    return issuer.startsWith('CN=RpcNet development CA ') && raw.includes(LOCALHOST_NAME_DER) ? raw : undefined;
  } catch {
    // The certificate cannot be parsed. This is expected on the in-memory network, which accepts
    // any text.
    return undefined;
  }
}

/**
 * The DER encoding of `CN=localhost` as a PrintableString, which identifies a shared
 * certificate. A certificate that names its node has a UTF8String.
 */
const LOCALHOST_NAME_DER = Buffer.from('\x06\x03\x55\x04\x03\x13\x09localhost', 'latin1');
