import { trace } from '@opentelemetry/api';
import { z } from 'zod';
import { defineService, stream } from '../../../src/index.ts';
import { traceRpcNet } from '../../../src/opentelemetry.ts';
import { recordSpans } from '../recorded-spans.ts';

export const traced = defineService('Traced', {
  describe: { input: z.number(), output: z.any() },
  spans: { output: stream(z.any()) },
});

const activeSpanId = () => trace.getActiveSpan()?.spanContext().spanId;

export default function load({ isTraced }) {
  if (isTraced) {
    recordSpans();
    traceRpcNet();
  }
  return traced.implement({
    describe: (ownBytes, context) => ({
      spanId: activeSpanId(),
      keys: Object.keys(context.metadata),
      inherited: context.callOptions({ metadata: { own: 'x'.repeat(ownBytes) } }).metadata,
    }),
    async *spans() {
      yield activeSpanId();
      yield activeSpanId();
    },
  });
}
