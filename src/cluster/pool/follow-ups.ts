/**
 * Recognizes follow-up calls, which are calls from a handler whose earlier call has already been
 * dequeued. Under overload, a follow-up call goes first so that the earlier work is not wasted. The
 * calls of one handler are recognized by their common signal and deadline, which they get from
 * `context.callOptions()`.
 */
import type { AnySignal } from '../../base/util/abort.ts';
import type { Wait } from './routing/learned-limit.ts';

interface LimitedCall {
  readonly signal: AnySignal | undefined;
  readonly deadlineAt: number;
}

/** Records that a call has been dequeued, so that the next call of its handler is recognized. */
export function noteTurn({ signal, deadlineAt }: LimitedCall, first: Wait): void {
  if (signal && Number.isFinite(deadlineAt)) TURNS.set(signal, { deadlineAt, first });
}

/**
 * If an earlier call of the same handler has been dequeued, returns the wait of that handler's
 * first call. Each dequeued call entitles the handler to only one follow-up call, so a handler that
 * fans out cannot bypass the queue.
 */
export function claimTurn({ signal, deadlineAt }: LimitedCall): Wait | undefined {
  const turn = signal && TURNS.get(signal);
  if (!turn || Math.abs(deadlineAt - turn.deadlineAt) > ROUNDING_MS) return undefined;
  TURNS.delete(signal);
  return turn.first;
}

const TURNS = new WeakMap<AnySignal, { readonly deadlineAt: number; readonly first: Wait }>();
const ROUNDING_MS = 5;
