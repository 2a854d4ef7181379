import { readFileSync } from 'node:fs';
import tls from 'node:tls';
import { pemText } from './pem-text.ts';

/** The authorities that `node:tls` trusts without a `ca`, as PEM. */
export function systemAuthorities(): readonly string[] {
  return (
    (tls as { getCACertificates?(): string[] }).getCACertificates?.() ?? [
      ...tls.rootCertificates,
      ...extraAuthorities(),
    ]
  );
}

/**
 * Reads the authorities in `NODE_EXTRA_CA_CERTS`, which Node.js before 22.15 has no API to list.
 */
function extraAuthorities(): readonly string[] {
  const path = process.env.NODE_EXTRA_CA_CERTS;
  try {
    return path ? [pemText(readFileSync(path))] : [];
  } catch {
    // Node.js has already warned about the unreadable file at startup.
    return [];
  }
}
