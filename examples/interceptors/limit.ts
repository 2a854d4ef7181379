import { type CallContext, type Interceptor, isStream, RpcError } from 'rpcnet';

/** For servers: lets each caller have `max` calls at a time, so that one cannot take all of a `capacity`. */
export function limitCalls(max: number, callerOf: (context: CallContext) => string): Interceptor {
  const callsByCaller = new Map<string, Set<object>>();
  return (next) => async (call) => {
    const { context } = call;
    if (context === undefined) return next(call);
    const caller = callerOf(context);
    const calls = callsByCaller.get(caller) ?? new Set();
    if (calls.size >= max)
      throw new RpcError('RESOURCE_EXHAUSTED', `You have ${max} calls in flight already. Wait until one has ended`);
    callsByCaller.set(caller, calls.add(call));
    const release = (): void => {
      if (calls.delete(call) && calls.size === 0) callsByCaller.delete(caller);
    };
    try {
      const response = await next(call);
      if (isStream(response) && !context.signal.aborted) {
        // A generator that is never read does not run its `finally`.
        context.signal.addEventListener('abort', release);
        return releasing(response, release);
      }
      release();
      return response;
    } catch (error) {
      release();
      throw error;
    }
  };
}

async function* releasing(items: AsyncIterable<unknown>, release: () => void): AsyncGenerator<unknown> {
  try {
    yield* items;
  } finally {
    release();
  }
}
