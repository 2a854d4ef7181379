// Builds the error that the caller of a failed call receives. Each call gets its own error object,
// which names the method and has a stack trace that leads to the caller. This work is done only
// after a call has failed, so it does not slow down successful calls.
import { callOutcome, changedError, isCallOutcome, RpcError, withoutStack } from './rpc-error.ts';

/**
 * Creates the error of a single call from an error that many calls may share, such as the error of
 * their lost connection. The stack trace is captured here. In a promise callback or after an
 * `await`, it also lists the async functions that are waiting for the result.
 */
export function failedCall(thrown: unknown, method: string): RpcError {
  const error = Object.assign(unsharedError(RpcError.from(thrown)), { method });
  Error.captureStackTrace(error, failedCall);
  return error;
}

/**
 * Returns a promise that rejects with the error from {@link failedCall}. Use this function when a
 * socket or timer reports the failure, because the caller is not on the stack then. Resolve the
 * caller's promise with the returned promise immediately, so that the stack trace lists the async
 * functions that await the call.
 */
export async function rejectCall(thrown: unknown, method: string): Promise<never> {
  // V8 builds an async stack trace by following the chain of promises. The caller's promise needs a
  // microtask to adopt this function's promise, so wait until the two are linked.
  await undefined;
  await undefined;
  throw failedCall(thrown, method);
}

/**
 * Prepares an error to be rethrown by a layer that wraps a call, such as an interceptor or a
 * cluster client. An error that the layer created itself keeps its stack trace. An error from an
 * inner layer gets a new stack trace, because the inner layers can fill all ten frames that V8
 * records, which would hide the caller.
 */
export function propagatedError(thrown: unknown, method: string): RpcError {
  const error = RpcError.from(thrown);
  if ((error.method ?? method) !== method || !Object.isExtensible(error)) return failedCall(error, method);
  if (isCallOutcome(error)) Error.captureStackTrace(error, propagatedError);
  return callOutcome(Object.assign(error, { method }));
}

/**
 * Returns a copy of an error. The copy has no stack trace, and is marked as coming from an outgoing
 * call (see `callOutcome`).
 *
 * An instance of an application's subclass is not copied, because a copy would lose its private
 * fields. The original is marked and returned instead. A frozen instance cannot be marked, so it is
 * still copied.
 */
export function unsharedError(error: RpcError): RpcError {
  if (error.constructor !== RpcError && Object.isExtensible(error)) return callOutcome(error);
  const errorCopy = withoutStack(() => changedError(error, {}));
  return callOutcome(Object.assign(errorCopy, error));
}
