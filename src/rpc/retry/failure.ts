import type { ErrorCode } from '../../base/errors/codes.ts';
import { isUnreadable, type RpcError } from '../../base/errors/rpc-error.ts';

/**
 * Why an attempt failed. The kind is decided once; outlier detection, capacity and retries each act
 * on it.
 *
 * | kind | reached a handler | meaning |
 * |---|---|---|
 * | `missing` | no | the worker lacks the method, or has another definition of it |
 * | `unfit` | no | the worker lacks what this call asks for, such as a literal of a newer definition, or its model server responds with 4xx |
 * | `full` | no | the worker or its connection has no free slot |
 * | `paused` | no | the worker asked for a pause, for example because it is read-only |
 * | `unreachable` | no | there is no connection |
 * | `refused` | no | any other refusal |
 * | `shutdown` | perhaps | the worker shut down gracefully before the call had ended, or the call's key has moved |
 * | `lost` | perhaps | the connection broke during the call |
 * | `cancelled` | perhaps | the caller ended the call |
 * | `callError` | perhaps | the error is about the call: another worker would fail it too |
 * | `workerError` | yes | the error is about the worker |
 */
export type FailureKind =
  | 'missing'
  | 'unfit'
  | 'full'
  | 'paused'
  | 'unreachable'
  | 'refused'
  | 'shutdown'
  | 'lost'
  | 'cancelled'
  | 'callError'
  | 'workerError';

/** A failed attempt. */
export interface Failure {
  readonly kind: FailureKind;
  readonly error: RpcError;
  readonly nodeId: string;
  /**
   * The worker, or the thread of its service, crashed while it had the call. A graceful shutdown is
   * no crash.
   */
  readonly hasCrashed: boolean;
}

/** What the error alone does not tell. */
export interface FailureFacts {
  readonly isConnected: boolean;
  readonly isConnectionLost: boolean;
  readonly isEndedByCaller: boolean;
  /** The worker has said that it shuts down, by gossip or on the connection. */
  readonly isShuttingDown: boolean;
  /** The call is a request of a model gateway. */
  readonly isRelayed: boolean;
  /** The worker cannot read a request that the caller's definition accepts. */
  readonly isTooNew?: boolean;
}

/** Returns why an attempt failed. */
export function classifyFailure(error: RpcError, facts: FailureFacts): FailureKind {
  const { isConnected, isConnectionLost, isEndedByCaller, isShuttingDown } = facts;
  const { code, notTaken, retryable, retryAfterMs } = error;
  if (code === 'INVALID_ARGUMENT' && facts.isTooNew) return 'unfit';
  if (notTaken) {
    if (isUnreadable(error)) return 'callError';
    if (code === 'UNIMPLEMENTED' || code === 'FAILED_PRECONDITION') return 'missing';
    if (code === 'NOT_FOUND' && facts.isRelayed) return 'unfit';
    // At `maxCalls`, it is this side of the connection that refuses, without a retry hint.
    if (code === 'RESOURCE_EXHAUSTED' && (retryAfterMs !== undefined || (retryable && isConnected))) return 'full';
    if (retryAfterMs !== undefined) return 'paused';
    return CONNECTION_ERRORS.has(code) && !isConnected ? 'unreachable' : 'refused';
  }
  if (isShuttingDown && code === 'UNAVAILABLE' && !isEndedByCaller) return 'shutdown';
  if (isConnectionLost) return 'lost';
  if (code === 'CANCELLED' || isEndedByCaller) return 'cancelled';
  return isWorkerFault(error) ? 'workerError' : 'callError';
}

/** Whether an error is about the worker, and not about the call. */
export function isWorkerFault({ code }: RpcError): boolean {
  return FAULTS.has(code);
}

const FAULTS: ReadonlySet<ErrorCode> = new Set([
  'UNAVAILABLE',
  'DEADLINE_EXCEEDED',
  'INTERNAL',
  'UNKNOWN',
  'DATA_LOSS',
]);

/** Codes of calls without a connection. */
export const CONNECTION_ERRORS: ReadonlySet<ErrorCode> = new Set([
  'UNAVAILABLE',
  'DEADLINE_EXCEEDED',
  'UNAUTHENTICATED',
  'FAILED_PRECONDITION',
  'RESOURCE_EXHAUSTED',
]);
