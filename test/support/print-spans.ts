// Loaded with --import before a program that uses the built package: traces it, and prints each span that ends as a line of JSON.
import { SpanKind, SpanStatusCode } from '@opentelemetry/api';
import { NodeTracerProvider, type ReadableSpan } from '@opentelemetry/sdk-trace-node';
import { traceRpcNet } from 'rpcnet/opentelemetry';

/** What follows `span ` in a line. */
export interface PrintedSpan {
  readonly traceId: string;
  /** Kind and name, such as `SERVER OrdersService.place`. */
  readonly title: string;
  /** The message of a span with the status `ERROR`. */
  readonly error?: string;
}

function print(span: ReadableSpan): void {
  const { kind, name, status } = span;
  const error = status.code === SpanStatusCode.ERROR ? { error: status.message ?? '' } : {};
  const printed: PrintedSpan = { traceId: span.spanContext().traceId, title: `${SpanKind[kind]} ${name}`, ...error };
  console.log(`span ${JSON.stringify(printed)}`);
}

const nothing = async (): Promise<void> => {};
new NodeTracerProvider({
  spanProcessors: [{ onStart: nothing, onEnd: print, forceFlush: nothing, shutdown: nothing }],
}).register();
traceRpcNet();
