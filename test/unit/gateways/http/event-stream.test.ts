import assert from 'node:assert/strict';
import { describe, it, mock } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { YieldCounter } from '../../../../src/base/util/scheduler.ts';
import { type EventSettings, eventStream } from '../../../../src/gateways/http/event-stream.ts';
import { toPublicError } from '../../../../src/gateways/http/http-error.ts';
import { TestNetwork } from '../../../../src/testing.ts';

function settingsOf({ clock }: TestNetwork): EventSettings<unknown> {
  return {
    clock,
    counter: new YieldCounter(clock),
    toEvent: String,
    toError: () => assert.fail('no error is expected'),
  };
}

describe('server-sent events', () => {
  it('end for good at a limit that a retry would meet again', async () => {
    const settings = {
      ...settingsOf(new TestNetwork()),
      toError: (thrown: unknown) => toPublicError(RpcError.from(thrown)),
    };
    for (const retryable of [true, false]) {
      const items = { next: () => Promise.reject(new RpcError('RESOURCE_EXHAUSTED', 'Too much', { retryable })) };
      const { value } = await eventStream(items, items.next(), settings).next();
      assert.match(String(value), retryable ? /^retry: /m : /^id: end$/m);
    }
  });

  it('are written over several turns of the event loop when many items are ready, however many streams have them', async () => {
    const network = new TestNetwork();
    const settings = settingsOf(network);
    async function* count(): AsyncGenerator<number> {
      for (let item = 0; item < 500; item++) yield item;
    }
    let [written, inFirstTurn] = [0, 0];
    setImmediate(() => {
      inFirstTurn = written;
    });
    const write = async (): Promise<void> => {
      const items = count();
      for await (const _ of eventStream(items, items.next(), settings)) written++;
    };
    await network.run(Promise.all(Array.from({ length: 20 }, write)));
    assert.equal(written, 20 * 501);
    assert.ok(inFirstTurn > 0 && inFirstTurn < 5_000, `${inFirstTurn} events in the first turn`);
  });

  it('leave nothing behind at an item that takes long', async () => {
    const network = new TestNetwork();
    const first = new Promise<IteratorResult<never>>(() => undefined);
    const then = mock.method(first, 'then');
    const events = eventStream({ next: () => first }, first, settingsOf(network));
    for (let count = 0; count < 3; count++)
      assert.match(String((await network.run(events.next())).value), /still here/);
    assert.equal(then.mock.callCount(), 1);
  });
});
