import { CALLERS_OWN, recordedCauseOf } from '../../base/errors/causes.ts';
import type { RpcError } from '../../base/errors/rpc-error.ts';
import { faultCauseOf, isCountedFault } from '../../rpc/meters/fault-causes.ts';

/**
 * Returns the cause of a fault that no pool and no `Jobs` has counted, and undefined for any other
 * error. Such a request has failed in a login, in a route's function, in the gateway's own service,
 * or in a plain `Client`. Only a 5xx response or a recorded cause is a fault here, because a login
 * or a route's function may enforce a rate limit with 429.
 */
export function gatewayFaultOf(error: RpcError, status: number): string | undefined {
  const recorded = recordedCauseOf(error);
  if (isCountedFault(error) || recorded === CALLERS_OWN || (status < 500 && recorded === undefined)) return undefined;
  // A pool takes a cancel for the wish of its caller. Here that caller is the gateway, and not the user.
  return `${faultCauseOf(error) ?? `error ${error.code}`} at the gateway`;
}
