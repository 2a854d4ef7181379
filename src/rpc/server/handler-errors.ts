/** What a caller is told of an error that its handler has thrown, and what only the log gets. */

import type { ErrorCode } from '../../base/errors/codes.ts';
import { explain, failedWorkerOf } from '../../base/errors/explain.ts';
import {
  INNER_TIMEOUT_KEY,
  isCallOutcome,
  isError,
  isFromNoHandler,
  peerError,
  RpcError,
  textOf,
} from '../../base/errors/rpc-error.ts';
import type { ServerCall } from '../engine/server-call.ts';
import type { ThrottledLog } from '../throttled-log.ts';
import { traceIdOf } from '../wire/metadata.ts';
import type { AnyMethod } from '../wire/method.ts';

/** The code that a caller gets when the handler throws this. */
export function codeForCaller(reason: unknown): ErrorCode {
  const thrown = behindAbort(reason);
  if (!(thrown instanceof RpcError)) return 'INTERNAL';
  if (!isCallOutcome(thrown) || PASSED_ON.has(thrown.code)) return thrown.code;
  return hasWaitedForSlot(thrown) ? 'DEADLINE_EXCEEDED' : 'INTERNAL';
}

/**
 * A call that a full worker has refused waits until its timeout, and then fails with that refusal.
 */
function hasWaitedForSlot(error: RpcError): boolean {
  const { code, retryAfterMs, attempts } = error;
  return (
    code === 'RESOURCE_EXHAUSTED' &&
    isFromNoHandler(error) &&
    retryAfterMs !== undefined &&
    attempts.at(-1)?.code === code
  );
}

/** The codes of a handler's own call that are true of the handler's call too. */
const PASSED_ON: ReadonlySet<ErrorCode> = new Set(['UNAVAILABLE', 'DEADLINE_EXCEEDED']);

/**
 * What waits with the signal `closing` fails with an `AbortError`. The reason of the signal is
 * behind it, and tells the caller to go elsewhere.
 */
export function behindAbort(thrown: unknown): unknown {
  try {
    return isError(thrown) && thrown.name === 'AbortError' && thrown.cause instanceof RpcError ? thrown.cause : thrown;
  } catch {
    // The thrown value has a getter that throws, or is a revoked proxy.
    return textOf(thrown);
  }
}

/**
 * The error for the caller of a handler that has failed. The text and metadata of a call that the
 * handler made are not meant for its caller, who may be anonymous.
 */
export function hiddenError({ name }: AnyMethod, cause: unknown): RpcError {
  const code = codeForCaller(cause);
  if (code !== 'DEADLINE_EXCEEDED')
    return peerError(code, `The handler of ${name} failed; the server's log says why`, { cause });
  const message = `A call that the handler of ${name} made has timed out; the server's log says which`;
  return peerError(code, message, { cause, metadata: { [INNER_TIMEOUT_KEY]: '1' } });
}

/** Logs why a handler failed. */
export function logFailure(
  log: ThrottledLog,
  { method: { name: method }, metadata }: ServerCall,
  thrown: unknown,
): void {
  const { code, message } = RpcError.from(thrown);
  const worker = failedWorkerOf(thrown);
  log.note('error', 'a handler failed', {
    // The numbers in a text, such as ids, do not make it another failure.
    key: `${method} ${code} ${worker} ${message.slice(0, 200).replace(/\d+/g, '0')}`,
    fields: () => ({
      method,
      ...(thrown instanceof RpcError ? { code } : {}),
      ...(worker !== undefined && { worker }),
      error: explain(thrown),
      trace_id: traceIdOf(metadata),
    }),
  });
}
