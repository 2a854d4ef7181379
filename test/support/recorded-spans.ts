import { SpanKind, SpanStatusCode } from '@opentelemetry/api';
import {
  InMemorySpanExporter,
  NodeTracerProvider,
  type ReadableSpan,
  type Sampler,
  SimpleSpanProcessor,
} from '@opentelemetry/sdk-trace-node';

/** Starts the SDK of OpenTelemetry for this process, and keeps all spans that end. */
export function recordSpans(sampler?: Sampler): InMemorySpanExporter {
  const exporter = new InMemorySpanExporter();
  new NodeTracerProvider({
    spanProcessors: [new SimpleSpanProcessor(exporter)],
    ...(sampler && { sampler }),
  }).register();
  return exporter;
}

/** A line for each span, below its parent: kind, name, code, and `!` for a failure of that side. */
export function spanTree(spans: readonly ReadableSpan[], parentId?: string, indent = ''): string[] {
  return spans
    .filter(({ parentSpanContext }) => parentSpanContext?.spanId === parentId)
    .sort((a, b) => a.startTime[0] - b.startTime[0] || a.startTime[1] - b.startTime[1])
    .flatMap((span) => {
      const { name, kind, attributes, status } = span;
      const code = attributes['rpc.status_code'] ?? '';
      const line =
        `${indent}${SpanKind[kind]} ${name} ${code}${status.code === SpanStatusCode.ERROR ? '!' : ''}`.trimEnd();
      return [line, ...spanTree(spans, span.spanContext().spanId, `${indent}  `)];
    });
}
