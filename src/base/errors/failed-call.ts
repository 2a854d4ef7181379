// The error that the caller of a failed call gets: its own object, which names the method, with a
// stack that leads to the caller. All of it happens when the call has failed, so a call that
// succeeds pays nothing.
import { callOutcome, changedError, isCallOutcome, RpcError, withoutStack } from './rpc-error.ts';

/**
 * The error of one call, made from one that many calls may share, such as that of their connection.
 * Its stack has the present frames, and in a promise callback or after an `await` also the async
 * functions that wait for the result.
 */
export function failedCall(thrown: unknown, method: string): RpcError {
  const error = Object.assign(unsharedError(RpcError.from(thrown)), { method });
  Error.captureStackTrace(error, failedCall);
  return error;
}

/**
 * Rejects with {@link failedCall}. For a failure that a socket or timer reports: resolve the
 * caller's promise with this one at once, and the stack has the functions that await it.
 */
export async function rejectCall(thrown: unknown, method: string): Promise<never> {
  // V8 finds them by following promises, and the caller's promise takes a microtask to adopt this
  // one.
  await undefined;
  await undefined;
  throw failedCall(thrown, method);
}

/**
 * For layers around a call, such as interceptors and a cluster client. An error that was made there
 * keeps its stack. One from an inner layer gets a new one, because the layers can take up all of
 * its ten frames.
 */
export function passedOn(thrown: unknown, method: string): RpcError {
  const error = RpcError.from(thrown);
  if ((error.method ?? method) !== method || !Object.isExtensible(error)) return failedCall(error, method);
  if (isCallOutcome(error)) Error.captureStackTrace(error, passedOn);
  return callOutcome(Object.assign(error, { method }));
}

/**
 * A copy that is marked as the outcome of a call, and has no stack yet. An instance of the
 * application's own subclass may have private fields, so it is copied only if it is frozen.
 */
export function unsharedError(error: RpcError): RpcError {
  if (error.constructor !== RpcError && Object.isExtensible(error)) return callOutcome(error);
  const copy = withoutStack(() => changedError(error, {}));
  return callOutcome(Object.assign(copy, error));
}
