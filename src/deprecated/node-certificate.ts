import type { Pem } from '../base/interfaces/transport.ts';
import { namesNode } from '../base/util/node-names.ts';
import type { ClusterOptions } from '../cluster/options.ts';
import { parseCertificates } from '../transports/certs/pem.ts';

/**
 * `rpcnet certs` of commit 4b71be8 wrote one certificate for all nodes, which names none. A node
 * that has it takes the holders of that very certificate for any node. All others are checked by
 * their names.
 * @internal
 */
export function withSharedCertificate(options: ClusterOptions, cert: Pem): ClusterOptions {
  if (options?.authorize !== undefined || options?.joinToken !== undefined) return options;
  const own = findFirstReleaseCertificate(cert);
  if (own === undefined) return options;
  return {
    ...options,
    authorize: ({ nodeId, certificate }) =>
      certificate !== undefined && (own.equals(certificate.raw) || namesNode(certificate, nodeId)),
  };
}

function findFirstReleaseCertificate(cert: Pem): Buffer | undefined {
  try {
    const [{ issuer, raw }] = parseCertificates(cert, 'cert');
    return issuer.startsWith('CN=RpcNet development CA ') && raw.includes(COMMON_NAME) ? raw : undefined;
  } catch {
    // Certificates of the memory network are not real ones.
    return undefined;
  }
}

/** `CN=localhost` as a PrintableString. Later releases write a UTF8String. */
const COMMON_NAME = Buffer.from('\x06\x03\x55\x04\x03\x13\x09localhost', 'latin1');
