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

/** Node.js lists them only since 22.15. */
function extraAuthorities(): readonly string[] {
  const path = process.env.NODE_EXTRA_CA_CERTS;
  try {
    return path ? [pemText(readFileSync(path))] : [];
  } catch {
    // Node.js has warned of it at its start.
    return [];
  }
}
