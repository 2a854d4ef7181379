// Users who ask, think and ask again. The conversations are the same for every router, and each router has its own servers.
import { setMaxListeners } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { ask, type Outcome } from './client.ts';
import type { Contender } from './contenders.ts';
import { CACHE_HITS, FIRST_TOKEN_P99, quantile, type Sample, sum } from './figures.ts';
import { type Plan, toBatches } from './plan.ts';
import { type Mocks, type Router, readStats, startMocks, startRouter } from './pool.ts';
import { createRandom, logNormal, type Message, prose, type Random } from './text.ts';

// Few events, so that the figures show where requests go, and not the CPU of a small machine.
const ENGINE = { slots: 16, stepMs: 12, batchMs: 0.25, prefillMs: 0.04, tokensPerEvent: 64 };
const FULL = { users: 110, warmUpMs: 12_000, seconds: 35, together: 3 };
const QUICK = { users: 20, warmUpMs: 500, seconds: 2, together: 6 };
const THINK_MS = 2_000;
const DRAIN_MS = 3_000;
const SYSTEM: Message = { role: 'system', content: prose(createRandom('system'), 1_000) };

interface Pool {
  readonly id: string;
  readonly mocks: Mocks;
  readonly router: Router;
}

export async function measureChat(contenders: readonly Contender[], plan: Plan): Promise<Sample[]> {
  const samples: Sample[] = [];
  for (let round = 0; round < (plan.rounds ?? 1); round++) {
    for (const batch of toBatches(contenders, plan.together ?? (plan.isQuick ? QUICK : FULL).together)) {
      // All pools are up before any is measured, since starting takes much CPU.
      const pools = await Promise.all(batch.map((contender) => startPool(contender, plan)));
      samples.push(...(await Promise.all(pools.map((pool) => measurePool(pool, plan, round)))));
    }
  }
  return samples;
}

async function startPool(contender: Contender, { serverCount, profileFolder }: Plan): Promise<Pool> {
  const mocks = await startMocks(serverCount, ENGINE);
  const router = await startRouter(contender, { part: 'chat', servers: mocks.ports, slots: ENGINE.slots, profileFolder });
  return { id: contender.id, mocks, router };
}

async function measurePool({ id, mocks, router }: Pool, plan: Plan, round: number): Promise<Sample> {
  const { users, warmUpMs, seconds } = plan.isQuick ? QUICK : FULL;
  const leave = new AbortController();
  setMaxListeners(0, leave.signal);
  const talks = Promise.all(Array.from({ length: users }, (_, user) => talk(router.port, createRandom(`${round} ${user}`), leave.signal)));
  await sleep(warmUpMs);
  const [from, before] = [performance.now(), await readStats(mocks.ports)];
  await sleep(1_000 * (plan.seconds ?? seconds));
  const [to, after] = [performance.now(), await readStats(mocks.ports)];
  leave.abort();
  // A request that still waits after this counts with its wait so far.
  await Promise.race([talks, sleep(DRAIN_MS)]);
  const closedAt = performance.now();
  await router.site.close();
  await mocks.site.close();
  const counted = (await talks).flat().filter(({ sentAt }) => sentAt >= from && sentAt < to);
  const waits = counted.map(({ sentAt, firstTokenAt, endedAt }) => (firstTokenAt ?? endedAt) - sentAt);
  const total = (name: 'cachedTokens' | 'promptTokens'): number =>
    sum(after.map((stats) => stats[name])) - sum(before.map((stats) => stats[name]));
  const figures = {
    [CACHE_HITS]: (100 * total('cachedTokens')) / total('promptTokens'),
    'first token p50, ms': quantile(waits, 0.5),
    [FIRST_TOKEN_P99]: quantile(waits, 0.99),
    requests: counted.length,
    failed: counted.filter(({ isWhole, endedAt }) => !isWhole && endedAt < closedAt).length,
  };
  return { table: `Chat: ${users} users, ${plan.serverCount} servers of ${ENGINE.slots} slots`, id, figures };
}

/** Holds conversations of two to eight turns until `signal` aborts. */
async function talk(port: number, random: Random, signal: AbortSignal): Promise<Outcome[]> {
  const outcomes: Outcome[] = [];
  for (;;) {
    const messages = [SYSTEM];
    const turns = 2 + Math.floor(random() * 7);
    for (let turn = 0; turn < turns; turn++) {
      await sleep(-THINK_MS * Math.log(1 - random()), undefined, { signal }).catch(() => undefined);
      if (signal.aborted) return outcomes;
      const tokens = logNormal(random, { median: turn === 0 ? 800 : 100, sigma: 0.8, max: 6_000 });
      messages.push({ role: 'user', content: prose(random, tokens) });
      const outcome = await ask(port, { messages });
      outcomes.push(outcome);
      messages.push({ role: 'assistant', content: outcome.answer });
    }
  }
}
