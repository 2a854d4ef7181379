// How a call carries the name of its tenant, and its user.
import { createHash } from 'node:crypto';
import { ByteReader } from '../base/util/byte-reader.ts';
import { ByteWriter } from '../base/util/byte-writer.ts';
import { readAny, writeAny } from './wire/values/any.ts';
import { toEncodeError } from './wire/values/mismatch.ts';

/**
 * The user on whose behalf a call is made. A program declares its fields once.
 *
 * @example
 * declare module 'rpcnet' {
 *   interface User { id: string; roles: string[] }
 * }
 */
// biome-ignore lint/suspicious/noEmptyInterface: programs add the fields
export interface User {}

/** The metadata key for the option `user`. Only that option sets it. */
export const USER_KEY = 'rpcnet-user';

/** @throws RpcError `INVALID_ARGUMENT` for a value that cannot be sent, such as a class instance */
export function encodeUser(user: User): Uint8Array {
  const writer = new ByteWriter(128);
  try {
    writeAny(writer, user);
  } catch (error) {
    throw toEncodeError('a call', 'user', error);
  }
  return writer.view();
}

export function decodeUser(bytes: unknown): User | undefined {
  return typeof bytes === 'object' ? (readAny(new ByteReader(bytes as Uint8Array)) as User) : undefined;
}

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
