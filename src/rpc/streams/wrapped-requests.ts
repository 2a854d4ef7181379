import type { InterceptedCall, Interceptor } from '../intercepted-call.ts';
import { streamsRequests } from './iteration.ts';
import { isReplayable } from './request-source.ts';
import { recordIntercepted } from './spent-streams.ts';

/**
 * Wraps a client's interceptor, so that a spent stream of requests is still recognized when the
 * interceptor reads that stream through one of its own.
 */
export function trackWrappers(interceptor: Interceptor): Interceptor {
  return (next) => {
    const runInterceptor = interceptor((call: TrackedCall) => {
      if (streamsRequests(call.method) && !isReplayable(call.request)) call[RECORD_WRAPPER]?.(Object(call.request));
      return next(call);
    });
    return (call) =>
      runInterceptor(
        streamsRequests(call.method)
          ? ({ ...call, [RECORD_WRAPPER]: recordIntercepted(Object(call.request)) } as TrackedCall)
          : call,
      );
  };
}

/** A symbol property survives an interceptor that copies the call with `{ ...call }`. */
const RECORD_WRAPPER = Symbol('recordWrapper');
type TrackedCall = InterceptedCall & { readonly [RECORD_WRAPPER]?: (wrapper: object) => void };
