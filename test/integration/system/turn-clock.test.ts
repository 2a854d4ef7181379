import assert from 'node:assert/strict';
import { channel } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { describe, it } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { resolveRuntime } from '../../../src/rpc/runtime.ts';

describe('work that takes turns', () => {
  const { turns } = resolveRuntime({});
  const ownTurn = (): Promise<void> => new Promise((goOn) => turns.wait({ goOn }));

  it('lets the connections that wait be accepted first', async (t) => {
    t.mock.method(performance, 'now', () => 0);
    let accepted = 0;
    const server = createServer((socket) => {
      accepted++;
      socket.end();
    });
    t.after(() => server.close());
    await once(server.listen(0, '127.0.0.1'), 'listening');
    for (let index = 0; index < 100; index++) connect((server.address() as AddressInfo).port, '127.0.0.1');
    let shares = 0;
    for (; accepted < 100; shares++) await ownTurn();
    assert.ok(shares < 50, `${shares} shares`);
  });

  for (const [what, connections, expected] of [
    ['goes on in the next turn when no connection comes', 0, 1],
    ['goes on soon after a single connection', 1, 3],
    ['goes on after 10 ms in a flood of connections', 1_000, 12],
  ] as const)
    it(what, async (t) => {
      let turn = 0;
      t.mock.method(performance, 'now', () => turn);
      let isDone = false;
      void ownTurn().then(() => {
        isDone = true;
      });
      for (; !isDone; turn++) {
        if (turn < connections) channel('net.server.socket').publish({});
        await nextTurn();
      }
      assert.equal(turn, expected);
    });
});
