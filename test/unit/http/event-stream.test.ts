import assert from 'node:assert/strict';
import { describe, it, mock } from 'node:test';
import { eventStream } from '../../../src/http/event-stream.ts';
import { TestNetwork } from '../../../src/testing.ts';

describe('server-sent events', () => {
  it('are written over several turns of the event loop when many items are ready', async () => {
    const network = new TestNetwork();
    const items = (async function* () {
      for (let item = 0; item < 2_000; item++) yield item;
    })();
    let [written, inFirstTurn] = [0, 0];
    setImmediate(() => {
      inFirstTurn = written;
    });
    const write = async (): Promise<void> => {
      const settings = { clock: network.clock, toEvent: String, toError: () => assert.fail('no error is expected') };
      for await (const _ of eventStream(items, items.next(), settings)) written++;
    };
    await network.run(write());
    assert.equal(written, 2_001);
    assert.ok(inFirstTurn > 0 && inFirstTurn < 1_000, `${inFirstTurn} events in the first turn`);
  });

  it('leave nothing behind at an item that takes long', async () => {
    const network = new TestNetwork();
    const first = new Promise<IteratorResult<never>>(() => undefined);
    const then = mock.method(first, 'then');
    const events = eventStream({ next: () => first }, first, { clock: network.clock, toEvent: String, toError: () => assert.fail('none') });
    for (let count = 0; count < 3; count++) assert.match(String((await network.run(events.next())).value), /still here/);
    assert.equal(then.mock.callCount(), 1);
  });
});
