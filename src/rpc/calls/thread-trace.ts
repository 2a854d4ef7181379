/** What tracing and `threaded()` share, so that a trace continues in a service's worker thread. */

import type { Metadata } from '../wire/metadata.ts';

/**
 * The trace of a call, as the server's thread passes it to a worker thread. It travels beside the
 * call's metadata, so it does not count towards `maxMetadataBytes`.
 */
export interface ThreadTrace {
  /** The context of the server's span, as the propagator's fields, such as `traceparent`. */
  readonly fields: Metadata;
  /** Whether the server continues the caller's trace. */
  readonly isTrusted: boolean;
}

/** Returns the trace of a call from its `HandlerContext`, or undefined without tracing. */
export function threadTraceOf(context: {
  readonly isTraceTrusted: boolean;
  readonly traceForThread?: () => Metadata;
}): ThreadTrace | undefined {
  const { isTraceTrusted: isTrusted, traceForThread } = context;
  return traceForThread && { fields: traceForThread(), isTrusted };
}

/** Runs a task in the tracing context that `fields` describe. */
export type TraceScope = <T>(fields: Metadata, task: () => T) => T;

/** Published when a worker thread starts to serve calls. Tracing sets `scope`. */
export interface ThreadStartMessage {
  scope?: TraceScope;
}

/**
 * The diagnostics channel of {@link ThreadStartMessage}. It is separate from `rpcnet:create`, whose
 * subscribers expect a client or a server.
 */
export const THREAD_START_CHANNEL = 'rpcnet:thread-start';
