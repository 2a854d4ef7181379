// How a call carries the name of its tenant.
import { createHash } from 'node:crypto';

/** The metadata key for the option `tenant`. Only that option sets it. */
export const TENANT_KEY = 'rpcnet-tenant';

/**
 * Returns the name under which handlers know a tenant. A name that metadata cannot carry is replaced
 * by its digest, so that the call succeeds and tenants stay apart.
 */
export function sentTenant(tenant: string): string {
  // A JavaScript program can pass a number, which causes only a warning.
  const name = String(tenant);
  if (Buffer.byteLength(name) <= MAX_TENANT_BYTES && name.isWellFormed()) return name;
  return `sha256:${createHash('sha256').update(name, 'utf16le').digest('hex')}`;
}

const MAX_TENANT_BYTES = 256;
