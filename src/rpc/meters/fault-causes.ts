// Judges the errors that users get. Everything that counts outcomes asks `faultCauseOf`, so the
// headline, the metrics and `rpcnet cluster stat` agree on what a fault is.
import { CALLERS_OWN, recordedCauseOf } from '../../base/errors/causes.ts';
import { recordedReasonOf } from '../../base/errors/reasons.ts';
import { isFromNoHandler, isFromShutdown, type RpcError, TENANT_LIMIT_KEY } from '../../base/errors/rpc-error.ts';
import { SERVER_FAULTS } from './call-meter.ts';
import type { OutcomeCounter } from './call-outcomes.ts';

/**
 * Returns why an operation has failed, or undefined if its caller is to blame. It reads only the
 * error, and never the state of the cluster, which may have changed since.
 */
export function faultCauseOf(error: RpcError): string | undefined {
  const { code, metadata, retryable } = error;
  if (code === 'CANCELLED' || code === 'INVALID_ARGUMENT' || metadata[TENANT_LIMIT_KEY] !== undefined) return undefined;
  const recorded = recordedCauseOf(error) ?? recordedCauseOf(error.cause);
  if (recorded !== undefined) return recorded === CALLERS_OWN ? undefined : recorded;
  if (code === 'DEADLINE_EXCEEDED') return 'timed out';
  // No handler has judged the request, so the refusal is the cluster's fault, whatever its code.
  if (isFromNoHandler(error)) {
    // A refusal that cannot pass is a fixed limit that the request exceeds, such as
    // `maxMessageBytes`.
    if (code === 'RESOURCE_EXHAUSTED') return retryable ? 'full' : undefined;
    return code === 'UNAVAILABLE' ? 'no worker' : `refused with ${code}`;
  }
  if (code === 'UNAVAILABLE' && (isFromShutdown(error) || recordedReasonOf(error))) return 'worker lost';
  const isUntypedLimit = code === 'RESOURCE_EXHAUSTED' && error.details === undefined;
  return SERVER_FAULTS.has(code) || isUntypedLimit ? `error ${code}` : undefined;
}

/** Counts an operation that has failed, and returns whether that was a fault. */
export function countError(outcomes: OutcomeCounter, error: RpcError): boolean {
  const cause = faultCauseOf(error);
  outcomes.count(cause);
  if (cause !== undefined) COUNTED_FAULTS.add(error);
  return cause !== undefined;
}

/**
 * Whether {@link countError} has counted a fault, so that a gateway above must not count it again.
 */
export function isCountedFault(error: RpcError): boolean {
  return COUNTED_FAULTS.has(error);
}

const COUNTED_FAULTS = new WeakSet<RpcError>();
