import type { ServerCall } from '../engine/server-call.ts';
import type { ThrottledLog } from '../runtime/throttled-log.ts';

/**
 * Watches a handler whose call has ended, and logs and counts the handler if it is still running
 * much later. Returns a function to call when the handler ends.
 *
 * The handler keeps its slot. Its work may be going on, and freeing the slot would let the server
 * run far more handlers than its capacity allows.
 */
export function watchAbandonedHandler({ owner, method: { name: method } }: ServerCall, log: ThrottledLog): () => void {
  const { stuckByMethod } = owner.admission;
  let isStuck = false;
  const report = (): void => {
    isStuck = true;
    const stuckHandlers = (stuckByMethod.get(method) ?? 0) + 1;
    stuckByMethod.set(method, stuckHandlers);
    log.note('warn', STUCK_MESSAGE, {
      key: method,
      fields: () => ({ method, stuckHandlers, afterMs: STUCK_AFTER_MS }),
    });
  };
  const timer = owner.connection.clock.schedule(STUCK_AFTER_MS, report, { unref: true });
  return () => {
    timer.cancel();
    if (isStuck) stuckByMethod.set(method, (stuckByMethod.get(method) as number) - 1);
    isStuck = false;
  };
}

const STUCK_MESSAGE =
  'a handler still holds its slot long after its call has ended: make it end when context.signal aborts';

/**
 * If an interceptor has responded in a handler's place, the handler's signal aborts only after 60
 * s. This time is longer, so that every handler has had time to react to its signal.
 */
const STUCK_AFTER_MS = 70_000;
