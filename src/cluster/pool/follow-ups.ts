/**
 * Recognizes the next call of a handler: `context.callOptions()` gives all its calls one signal and
 * one deadline.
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
 * Returns the handler's first wait if an earlier call of the same handler has been dequeued. Each
 * dequeued call counts for one further call, so a handler that fans out cannot bypass the queue.
 */
export function claimTurn({ signal, deadlineAt }: LimitedCall): Wait | undefined {
  const turn = signal && TURNS.get(signal);
  if (!turn || Math.abs(deadlineAt - turn.deadlineAt) > ROUNDING_MS) return undefined;
  TURNS.delete(signal);
  return turn.first;
}

const TURNS = new WeakMap<AnySignal, { readonly deadlineAt: number; readonly first: Wait }>();
const ROUNDING_MS = 5;
