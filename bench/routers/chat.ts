// Cache hits, first tokens and balance: replays each workload through each router, with fresh processes and empty caches.
import type { Contender } from './contenders.ts';
import type { Sample } from './figures.ts';
import { type Plan, toBatches } from './plan.ts';
import { HttpRouting, UnknownPathError } from './replay/http-routing.ts';
import { createLeastConnections } from './replay/least-connections.ts';
import { Replay } from './replay/replay.ts';
import type { Scenario } from './replay/scenarios.ts';
import type { Workload } from './replay/workload.ts';

const TOGETHER = 3;
const QUICK = { users: 20, turns: 3, together: 6 };

interface Trial {
  readonly scenario: Scenario;
  readonly workload: Workload;
}

export async function measureChat(contenders: readonly Contender[], plan: Plan): Promise<Sample[]> {
  const samples: Sample[] = [];
  for (const scenario of plan.scenarios) {
    for (let seed = plan.seed; seed < plan.seed + (plan.rounds ?? 1); seed++) {
      console.log(`Replaying ${scenario.name} with seed ${seed}`);
      const whole = scenario.createWorkload(seed);
      const trial = { scenario, workload: plan.isQuick ? shorten(whole, plan.serverCount) : whole };
      for (const batch of toBatches(contenders, plan.together ?? (plan.isQuick ? QUICK.together : TOGETHER)))
        samples.push(...(await Promise.all(batch.map((contender) => measureRouter(contender, trial, plan)))).flat());
    }
  }
  return samples;
}

async function measureRouter(
  contender: Contender,
  { scenario, workload }: Trial,
  { profileFolder }: Plan,
): Promise<Sample[]> {
  const { serverCount, server } = workload;
  const capacity = scenario.hasCapacity && contender.hasCapacity ? server.slots : undefined;
  const routing = contender.start
    ? new HttpRouting(contender, { serverCount, capacity, hasFallback: scenario.hasFallback, profileFolder })
    : createLeastConnections(serverCount);
  try {
    return [{ table: scenario.name, id: contender.id, figures: await new Replay(workload, routing, scenario).run() }];
  } catch (error) {
    const isPeer = contender.needs !== undefined;
    if (!(isPeer && error instanceof UnknownPathError))
      throw new Error(`${contender.id} failed in ${scenario.name}`, { cause: error });
    console.log(`Skipped ${contender.id} in ${scenario.name}: ${error.message}.`);
    return [];
  } finally {
    await routing.close();
  }
}

function shorten({ users, ...workload }: Workload, serverCount: number): Workload {
  return {
    ...workload,
    serverCount,
    users: users.slice(0, QUICK.users).map((user) => ({ ...user, turns: user.turns.slice(0, QUICK.turns) })),
  };
}
