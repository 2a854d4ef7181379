import assert from 'node:assert/strict';
import { describe, it, mock } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { type EventSettings, eventStream } from '../../../../src/gateways/http/event-stream.ts';
import { toPublicError } from '../../../../src/gateways/http/http-error.ts';
import { TestNetwork } from '../../../../src/testing.ts';

function settingsOf({ clock }: TestNetwork): EventSettings<unknown> {
  return {
    clock,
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
