import assert from 'node:assert/strict';
import { channel } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { beforeEach, describe, it } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { resolveRuntime } from '../../../src/rpc/runtime.ts';
import { StepQuota } from '../../../src/util/turns.ts';

describe('work that takes turns', () => {
  const { turns } = resolveRuntime({});
  const ownTurn = (): Promise<void> => new Promise((goOn) => turns.wait({ goOn }));
  const accept = (): void => channel('net.server.socket').publish({});
  beforeEach(ownTurn);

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

  it('gets a new share in each turn while it needs less than one', async (t) => {
    let turn = 0;
    t.mock.method(performance, 'now', () => turn);
    const steps = new StepQuota(turns.clock, 64);
    for (; turn < 30; turn++) {
      accept();
      for (let step = 0; step < 16; step++) assert.ok(steps.take(), `turn ${turn}`);
      await nextTurn();
    }
  });

  it('goes on after a connection came while timers were faked', async (t) => {
    const faked = t.mock.method(globalThis, 'setImmediate', () => undefined);
    accept();
    faked.mock.restore();
    await ownTurn();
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
        if (turn < connections) accept();
        await nextTurn();
      }
      assert.equal(turn, expected);
    });
});
