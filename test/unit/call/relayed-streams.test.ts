import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { OutboundMessages } from '../../../src/call/outbound.ts';
import { RelayedStreams } from '../../../src/call/relayed-streams.ts';
import type { ServerCall } from '../../../src/call/server-call.ts';
import { TestNetwork } from '../../../src/testing.ts';
import type { Turns } from '../../../src/util/turns.ts';

describe('stalled streams of a gateway', () => {
  for (const [count, searches] of [
    [100, 30],
    [5_000, 1],
  ] as const) {
    it(`are searched ${searches} times for 30 calls at once, if there are ${count}`, async () => {
      const network = new TestNetwork();
      const found: (readonly ServerCall[])[] = [];
      const turns = { forEach: (calls: readonly ServerCall[]) => found.push(calls) } as unknown as Turns;
      const streams = new RelayedStreams(network.clock, turns);
      for (let i = 0; i < count; i++) streams.add({} as ServerCall, { unreadBytes: 1_000 } as OutboundMessages);
      await network.advance(6_000);
      for (let call = 0; call < 30; call++) streams.free(50_000);
      assert.deepEqual(
        found.map(({ length }) => length),
        new Array(searches).fill(50),
      );
    });
  }
});
