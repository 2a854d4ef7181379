/**
 * Recognizes follow-up calls. A handler may call workers several times in a row. Once its first
 * call has waited in a queue and left it, its next call is a "follow-up call". Under overload, a
 * follow-up call goes first, so that the work of the first call is not wasted.
 *
 * The calls of one handler are recognized by their common signal and deadline, which they get from
 * `context.callOptions()`.
 */
import type { AnySignal } from '../../base/util/abort.ts';
import type { Wait } from '../routing/learned-limit.ts';

interface CallLimits {
  readonly signal: AnySignal | undefined;
  readonly deadlineAt: number;
}

/** Records that a call has been dequeued, so that the next call of its handler is recognized. */
export function recordDequeue({ signal, deadlineAt }: CallLimits, firstWait: Wait): void {
  if (signal && Number.isFinite(deadlineAt)) DEQUEUED_CALLS.set(signal, { deadlineAt, firstWait });
}

/**
 * If an earlier call of the same handler has been dequeued, returns the wait of that handler's
 * first call. Each dequeued call entitles the handler to only one follow-up call, so a handler that
 * fans out cannot bypass the queue.
 */
export function claimFollowUp({ signal, deadlineAt }: CallLimits): Wait | undefined {
  const dequeuedCall = signal && DEQUEUED_CALLS.get(signal);
  if (!dequeuedCall || Math.abs(deadlineAt - dequeuedCall.deadlineAt) > DEADLINE_TOLERANCE_MS) return undefined;
  DEQUEUED_CALLS.delete(signal);
  return dequeuedCall.firstWait;
}

const DEQUEUED_CALLS = new WeakMap<AnySignal, { readonly deadlineAt: number; readonly firstWait: Wait }>();
const DEADLINE_TOLERANCE_MS = 5;
