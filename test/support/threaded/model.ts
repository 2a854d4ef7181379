import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { threadId } from 'node:worker_threads';
import type { CallContext } from '../../../src/rpc/calls/call-context.ts';
import { batched } from '../../../src/rpc/server/batched.ts';
import type { ServiceRegistration } from '../../../src/rpc/services/service.ts';
import { CELL, model } from './definition.ts';

export default function load(cells: Int32Array): ServiceRegistration {
  const count = (cell: number): number => Atomics.add(cells, cell, 1);
  const block = (): void => {
    count(CELL.runs);
    Atomics.wait(cells, CELL.gate, 0);
  };
  count(CELL.loads);
  Atomics.wait(cells, CELL.loadGate, 0);
  if (Atomics.load(cells, CELL.failLoad) === 1) throw new Error('no weights');

  const actions: Record<string, (context: CallContext) => unknown> = {
    describe(context) {
      context.setResponseMetadata({ model: 'small' });
      const { method, metadata, peer } = context;
      return {
        method,
        metadata: { ...metadata },
        name: peer.certificate?.commonName,
        remainingMs: context.remainingMs(),
      };
    },
    priority: (context) => context.callOptions().priority,
    refuse: () =>
      Promise.reject(
        model.error({ reason: 'too long' }, { code: 'OUT_OF_RANGE', retryAfterMs: 7, metadata: { a: 'b' } }),
      ),
    throw: () => Promise.reject(new Error('a secret')),
    exit: () => process.exit(3),
    crash: () => new Promise(() => void Promise.reject(new Error('out of luck'))),
    async linger({ signal }) {
      count(CELL.runs);
      await once(signal, 'abort');
      count(CELL.aborts);
      while (Atomics.load(cells, CELL.gate) === 0) await sleep(2);
    },
    async awaitClosing({ closing }) {
      count(CELL.runs);
      await once(closing, 'abort');
      return 'closing';
    },
  };
  return model.implement({
    host: (url) => url.host,
    block() {
      block();
      return threadId;
    },
    act: (action, context) => actions[action]?.(context),
    bytes: (bytes) => bytes,
    async *produce(items) {
      while (count(CELL.items) < items) yield 'x'.repeat(10_000);
    },
    async *think() {
      try {
        yield 0;
        block();
        for (;;) yield count(CELL.items);
      } finally {
        count(CELL.aborts);
      }
    },
    async sum(numbers) {
      let sum = 0;
      for await (const number of numbers) sum += number;
      return sum;
    },
    async *double(numbers) {
      for await (const number of numbers) {
        if (number < 0) throw model.error({ reason: 'negative' });
        yield 2 * number;
      }
    },
    batch: batched({ maxItems: 8, maxWaitMs: 50 }, (texts: readonly string[]) => {
      block();
      return texts.map(() => texts.length);
    }),
  });
}
