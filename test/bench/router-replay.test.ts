import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { BUSIEST, FIRST_TOKEN_MEAN, HITS_OF_IDEAL, type Sample } from '../../bench/routers/figures.ts';
import { CHAT } from '../../bench/routers/replay/apis.ts';
import { GENERATED } from '../../bench/routers/replay/generated.ts';
import { createLeastConnections } from '../../bench/routers/replay/least-connections.ts';
import { Replay, type Routing } from '../../bench/routers/replay/replay.ts';
import type { Modes } from '../../bench/routers/replay/scenarios.ts';
import { PrefixCache } from '../../bench/routers/replay/simulated-server.ts';
import type { Turn } from '../../bench/routers/replay/workload.ts';

describe('a replay', () => {
  const sticky = createLeastConnections(1);

  it('finds the cache when turns stay at one server', async () => {
    const figures = await play([[turn(1), turn(1)]], sticky);
    assert.deepEqual([figures[HITS_OF_IDEAL], figures[BUSIEST], figures[FIRST_TOKEN_MEAN]], [1, 2, (115.5 + 15.5) / 2]);
  });

  it('misses the cache when turns change servers', async () => {
    const figures = await play([[turn(1), turn(1)]], createLeastConnections(2));
    assert.deepEqual([figures[HITS_OF_IDEAL], figures[BUSIEST], figures[FIRST_TOKEN_MEAN]], [0, 1, 115.5]);
  });

  it('counts the wait for a slot', async () => {
    assert.equal((await play([[turn(1)], [turn(2)]], sticky)).p99, 115.5 + 15.5 + 115.5);
  });

  it('restarts the router halfway, and counts only what follows', async (t) => {
    const start = t.mock.fn(sticky.start);
    const figures = await play([[turn(1), turn(1)]], { ...sticky, start }, { hasRestart: true });
    assert.deepEqual([start.mock.callCount(), figures['cache hits, %']], [2, 100]);
  });

  it('sends the turns of one user to both routers', async (t) => {
    const send = t.mock.fn(sticky.send);
    await play([Array(20).fill(turn(1))], { ...sticky, send }, { routerCount: 2 });
    assert.deepEqual(new Set(send.mock.calls.map((call) => call.arguments[2])), new Set([0, 1]));
  });
});

describe('a prefix cache', () => {
  it('evicts the end of the oldest prompt first', () => {
    const cache = new PrefixCache(300);
    assert.deepEqual(
      [turn(1, 2), turn(3, 4), turn(1, 2), turn(1, 2)].map((one) => cache.use(one)),
      [0, 0, 100, 200],
    );
  });
});

describe('a generated workload', () => {
  for (const [name, generate] of GENERATED) {
    it(`follows from its seed: ${name}`, () => {
      const [first, again, other] = [1, 1, 2].map((seed) => generate(seed).users.at(-1)?.turns.at(-1)?.toBody());
      assert.deepEqual(first, again);
      assert.notDeepEqual(first, other);
    });
  }
});

/** A step of these servers takes 15.5 ms, and 100 ms more for an uncached block. */
function play(users: Turn[][], routing: Routing, modes: Partial<Modes> = {}): Promise<Sample['figures']> {
  const server = { slots: 1, cacheTokens: 1_000, prefillMs: 1 };
  const workload = { serverCount: 2, server, users: users.map((turns) => ({ startMs: 0, turns })) };
  return new Replay(workload, routing, { routerCount: 1, hasRestart: false, hasCapacity: false, ...modes }).run();
}

function turn(...ids: number[]): Turn {
  return {
    api: CHAT,
    prompt: ids.map((id) => ({ id, tokens: 100 })),
    written: [],
    outputTokens: 2,
    pauseMs: 1_000,
    toBody: () => ({}),
  };
}
