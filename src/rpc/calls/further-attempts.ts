// Reports each further attempt of a call with its reason, for pools and standalone clients alike.
import type { ErrorCode } from '../../base/errors/codes.ts';
import { type Reason, recordedReasonOf } from '../../base/errors/reasons.ts';
import { isFromShutdown, KEY_HASH_KEY, KEY_MOVED_KEY, type RpcError } from '../../base/errors/rpc-error.ts';
import type { Logger } from '../../base/interfaces/environment.ts';
import type { ClientMeter } from '../meters/client-meter.ts';
import { callLoggerOf } from '../runtime/application-logger.ts';
import { NO_METADATA, traceIdOf } from '../wire/metadata.ts';
import { CRASHED_KEY } from '../wire/payloads.ts';
import type { CallOptions } from './channel.ts';

/** Why a call gets a further attempt. */
export interface AttemptCause {
  readonly reason: Reason;
  /** The label of the earlier attempt's worker, or the address of its server. */
  readonly from: string;
  /** The error of the earlier attempt. Absent while that attempt is still running. */
  readonly code?: ErrorCode;
}

/** A further attempt that is about to be sent. */
export interface FurtherAttempt extends AttemptCause {
  readonly method: string;
  readonly options: CallOptions;
  /** The label of the new attempt's worker, or the address of its server. */
  readonly to: string;
}

/**
 * Counts a further attempt, and logs it at the level `debug`. The line has no error message,
 * because a handler's message can quote the request. The current async context must be the call's.
 */
export function reportFurtherAttempt(
  { logger, meter }: { readonly logger: Logger; readonly meter: ClientMeter },
  { method, options, reason, from, to, code }: FurtherAttempt,
): void {
  meter.recordFurtherAttempt(method, reason);
  const traceId = traceIdOf(options.metadata ?? NO_METADATA);
  callLoggerOf(logger).debug('a call gets a further attempt', {
    method,
    reason,
    from,
    to,
    ...(code !== undefined && { code }),
    ...(traceId !== undefined && { trace_id: traceId }),
  });
}

/** Returns the reason for a further attempt after an error, as far as the error alone shows it. */
export function reasonOfError(error: RpcError): Reason {
  const { metadata, notTaken, code, retryAfterMs } = error;
  if (metadata[KEY_MOVED_KEY] !== undefined || metadata[KEY_HASH_KEY] !== undefined) return 'key_moved';
  if (metadata[CRASHED_KEY] !== undefined) return 'thread_crashed';
  if (isFromShutdown(error)) return 'worker_shutdown';
  const recordedReason = recordedReasonOf(error);
  if (recordedReason !== undefined || !notTaken) return recordedReason ?? 'retryable_error';
  if (code === 'RESOURCE_EXHAUSTED') return 'worker_full';
  return retryAfterMs === undefined ? 'retryable_error' : 'worker_paused';
}
