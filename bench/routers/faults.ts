// Clients ask for one long answer after another, while one of the servers dies or hangs.
import { setTimeout as sleep } from 'node:timers/promises';
import { ask, type Outcome } from './client.ts';
import type { Contender } from './contenders.ts';
import { BROKEN, type Sample } from './figures.ts';
import { type Plan, toBatches } from './plan.ts';
import { type Mocks, type Router, startMocks, startRouter } from './pool.ts';
import { createRandom, prose, TOKEN_LENGTH } from './text.ts';

const FAULTS = [
  { title: 'a server is killed', signal: 'SIGKILL' },
  { title: 'a server is frozen', signal: 'SIGSTOP' },
  { title: 'an engine hangs behind a healthy /health', signal: 'SIGUSR2' },
] as const;
const ENGINE = { slots: 24, stepMs: 20, tokensPerEvent: 25 };
const FULL = { clients: 64, minTokens: 100, warmUpMs: 3_000, seconds: 10 };
const QUICK = { clients: 12, minTokens: 40, warmUpMs: 500, seconds: 1 };
const TOGETHER = 6;
const PATIENCE_MS = 10_000;
const RETRY_MS = 500;

interface Trial {
  readonly contender: Contender;
  readonly fault: (typeof FAULTS)[number];
}

interface Pool extends Trial {
  readonly victim: Mocks;
  readonly others: Mocks;
  readonly router: Router;
}

export async function measureFaults(contenders: readonly Contender[], plan: Plan): Promise<Sample[]> {
  // A quick run keeps only the contenders that can fail the benchmark, if any were chosen.
  const guarded = contenders.filter(({ mustNotBreak }) => mustNotBreak);
  const chosen = plan.isQuick && guarded.length > 0 ? guarded : contenders;
  const trials = FAULTS.flatMap((fault) => chosen.map((contender) => ({ contender, fault })));
  const samples: Sample[] = [];
  for (let round = 0; round < (plan.rounds ?? 1); round++) {
    for (const batch of toBatches(trials, plan.together ?? (plan.isQuick ? trials.length : TOGETHER))) {
      const pools = await Promise.all(batch.map((trial) => startPool(trial, plan)));
      samples.push(...(await Promise.all(pools.map((pool) => measurePool(pool, plan, round)))));
    }
  }
  return samples;
}

async function startPool(trial: Trial, { serverCount, profileFolder }: Plan): Promise<Pool> {
  const [victim, others] = await Promise.all([startMocks(1, ENGINE), startMocks(serverCount - 1, ENGINE)]);
  const servers = [...victim.ports, ...others.ports];
  const router = await startRouter(trial.contender, { part: 'faults', servers, capacity: ENGINE.slots, profileFolder });
  return { ...trial, victim, others, router };
}

async function measurePool(
  { contender, fault, victim, others, router }: Pool,
  plan: Plan,
  round: number,
): Promise<Sample> {
  const { clients, minTokens, warmUpMs, seconds } = plan.isQuick ? QUICK : FULL;
  const endAt = performance.now() + warmUpMs + 1_000 * (plan.seconds ?? seconds);
  const outcomes: Outcome[] = [];
  const loops = Array.from({ length: clients }, async (_, client) => {
    const random = createRandom((plan.seed + round) * clients + client);
    await sleep((warmUpMs / 2) * random());
    do {
      const tokens = Math.floor(minTokens * (1 + 2 * random()));
      const messages = [{ role: 'user', content: prose(random, 50) }];
      const outcome = await ask(router.port, { messages, max_tokens: tokens }, { patienceMs: PATIENCE_MS });
      outcome.isWhole &&= outcome.answer.length >= TOKEN_LENGTH * tokens;
      outcomes.push(outcome);
      if (!outcome.isWhole) await sleep(RETRY_MS);
    } while (performance.now() < endAt);
  });
  await sleep(warmUpMs);
  const faultAt = performance.now();
  victim.child.kill(fault.signal);
  await Promise.all(loops);
  for (const { site } of [router, victim, others]) await site.close();
  const broken = outcomes.filter(({ isWhole }) => !isWhole);
  const pauses = outcomes.filter(({ isWhole }) => isWhole).map(({ longestPauseMs }) => longestPauseMs);
  const figures = {
    [BROKEN]: broken.length,
    'of them, begun after the fault': broken.filter(({ sentAt }) => sentAt > faultAt).length,
    'all responses': outcomes.length,
    'longest pause survived, s': Math.max(0, ...pauses) / 1_000,
  };
  return { table: `Faults: ${fault.title}, under ${clients} streams`, id: contender.id, figures };
}
