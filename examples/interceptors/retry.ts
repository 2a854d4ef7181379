import { setTimeout as sleep } from 'node:timers/promises';
import { type InterceptedCall, type Interceptor, RpcError } from 'rpcnet';

export interface RetryOptions {
  /** Including the first. Default 3. */
  readonly maxAttempts?: number;
  /** The pause before the second attempt; it doubles before each further one. Default 100 ms. */
  readonly firstPauseMs?: number;
}

/**
 * For clients: retries calls that are safe to repeat. Waits at least as long as the server asks for. All attempts together keep to the timeout of the call,
 * if it has one.
 */
export function retry({ maxAttempts = 3, firstPauseMs = 100 }: RetryOptions = {}): Interceptor {
  return (next) => async (call) => {
    // A stream has no default timeout, and one of requests cannot be sent twice.
    if (call.method.kind !== 'unary') return next(call);
    const timeoutMs = call.options?.timeoutMs ?? call.method.timeoutMs ?? 30_000;
    const deadlineAt = timeoutMs === 0 ? Number.POSITIVE_INFINITY : performance.now() + timeoutMs;
    for (let attempt = 1; ; attempt++) {
      const leftMs = Math.max(1, deadlineAt - performance.now());
      try {
        return await next({ ...call, options: { ...call.options, timeoutMs: leftMs } });
      } catch (error) {
        if (attempt >= maxAttempts || !mayRetry(call, error)) throw error;
        const backoffMs = firstPauseMs * 2 ** (attempt - 1) * (0.5 + Math.random());
        const pauseMs = Math.max(backoffMs, error.retryAfterMs ?? 0);
        if (performance.now() + pauseMs >= deadlineAt) throw error;
        await sleep(pauseMs, undefined, call.signal ? { signal: call.signal } : {});
      }
    }
  };
}

function mayRetry(call: InterceptedCall, error: unknown): error is RpcError {
  if (!(error instanceof RpcError) || !error.retryable) return false;
  return error.notTaken || (call.options?.idempotent ?? call.method.idempotent ?? false);
}
