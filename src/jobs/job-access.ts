// Decides whose jobs a caller sees. A job belongs to a tenant, and within it to the user who has
// submitted it. The script in Redis compares the names that this file derives.
import { createHash } from 'node:crypto';
import { invalidArgument } from '../base/errors/expect.ts';
import { RpcError } from '../base/errors/rpc-error.ts';
import type { User } from '../rpc/calls/identity.ts';

/** Names the caller of a method of `Jobs`. */
export interface JobCallOptions {
  /** A job exists only for the tenant that has submitted it. A number equals its string. */
  readonly tenant: string | number | bigint;
  /**
   * A user does not see the jobs of other users. Leave the option out to see all jobs. With the
   * value `undefined`, as for a guest, a call gets `PERMISSION_DENIED` at any user's job.
   */
  readonly user?: User | undefined;
}

/** A caller as Redis knows it. @internal */
export interface Caller {
  readonly tenant: string;
  /** The user whose jobs the caller sees, or {@link ALL_USERS}. */
  readonly viewer: string;
}

/** The viewer who sees all jobs of the tenant. @internal */
export const ALL_USERS = '';

/** The viewer who also sees a removed job, until `onEnd` has had it. @internal */
export const END_REPORTER = 'onEnd';

/** @throws RpcError for a call without a tenant, or with a user who has no id @internal */
export function toCaller(options: JobCallOptions, seesAllJobs: ((user: User) => boolean) | undefined): Caller {
  const tenant = toTenant(options?.tenant);
  const { user } = options;
  // A login without a user, such as a guest's, must not see more than a login with one.
  if (!user) return { tenant, viewer: 'user' in options ? NOBODY : ALL_USERS };
  const seesAll: unknown = seesAllJobs?.(user);
  if (seesAll === true) return { tenant, viewer: ALL_USERS };
  if (seesAll) throw invalidArgument('the result of seesAllJobs', 'true or false', seesAll);
  const viewer = storedNameOf(user);
  if (viewer !== USER_WITHOUT_ID) return { tenant, viewer };
  throw new RpcError(
    'FAILED_PRECONDITION',
    'A job belongs to its user, so the user needs an id that is a string or a number. Add user.id, or pass seesAllJobs: () => true to share all jobs of a tenant',
  );
}

/**
 * Returns a user's name in Redis, or an empty string for no user. The name is a hash, because it
 * outlives the stored user, and an id can be a mail address. @internal
 */
export function storedNameOf(user: { readonly id?: unknown } | undefined): string {
  if (!user) return '';
  return isName(user.id) ? shortHashOf(`${user.id}`) : USER_WITHOUT_ID;
}

/** Whether both users exist and have the same id. @internal */
export function isSameUser(one: User | undefined, other: User | undefined): boolean {
  const name = storedNameOf(one);
  return name !== '' && name !== USER_WITHOUT_ID && name === storedNameOf(other);
}

/** Returns 32 hexadecimal digits, which is the form of a job's id. @internal */
export function shortHashOf(value: unknown): string {
  return createHash('sha256').update(JSON.stringify(value)).digest('hex').slice(0, 32);
}

/** Returns a tenant's name in Redis. It is JSON, because UTF-8 would merge ill-formed strings. */
function toTenant(tenant: unknown): string {
  if ((tenant ?? '') === '') throw new RpcError('UNAUTHENTICATED', 'Every call about a job needs a tenant');
  if (!isName(tenant)) throw invalidArgument('tenant', 'a string or a number', tenant);
  return JSON.stringify(`${tenant}`);
}

function isName(value: unknown): boolean {
  if (typeof value === 'string') return value !== '';
  return typeof value === 'bigint' || Number.isFinite(value);
}

/** The viewer whose login has no user. */
const NOBODY = 'nobody';
/** Such a user must see all jobs. No viewer has this name, so other users do not see their jobs. */
const USER_WITHOUT_ID = 'unknown';
