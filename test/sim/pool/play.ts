// The simulator of the pool's promises: real nodes play a plan on virtual time, and rules judge the history.
// Nothing in this folder may use a real clock or unseeded randomness. See docs/internals/simulation.md.
import type { EventEmitter } from 'node:events';
import { checkOwners } from './address-rules.ts';
import { checkCall } from './call-rules.ts';
import { beginCall } from './caller.ts';
import { type History, SAMPLE_MS } from './history.ts';
import { AMPLE_MS, type Plan } from './plan.ts';
import { checkAtRest, checkClosed, checkSlotsAreFree } from './rest-rules.ts';
import { checkEjection, checkRefusals } from './routing-rules.ts';
import { checkWaiting } from './slot-rules.ts';
import { World } from './world.ts';

export interface PlayOptions {
  /** Gets the history, line by line. */
  readonly log?: ((line: string) => void) | undefined;
  /** What reports uncaught errors: `process`, unless a test runner listens there. */
  readonly errors?: EventEmitter;
}

/** Plays a plan to its end, and returns the history with its violations. */
export async function play(plan: Plan, { log, errors }: PlayOptions = {}): Promise<History> {
  const world = new World(plan, log);
  const { history, network } = world;
  const onError = (error: unknown): void =>
    history.violate('uncaught', String(error instanceof Error ? error.stack : error));
  errors?.on('uncaughtException', onError).on('unhandledRejection', onError);
  try {
    await playCalls(world, plan);
    await checkAtRest(world);
    for (const call of history.calls.values()) checkCall(history, call);
    checkEjection(history);
    await checkSlotsAreFree(world);
    const closed = Promise.all(history.running.map((process) => world.close(process, 10_000)));
    await network.run(Promise.race([closed, world.sleep(30_000)]));
    await network.advance(1_000);
    checkClosed(history);
  } catch (error) {
    onError(error);
  }
  errors?.off('uncaughtException', onError).off('unhandledRejection', onError);
  return history;
}

/** Starts the nodes, and resolves when all calls and faults are over. */
export async function playCalls(world: World, plan: Plan): Promise<void> {
  const { history, network } = world;
  for (const node of [{ name: 'seed', tier: 'seed' } as const, ...plan.nodes]) await network.run(world.start(node));
  await network.advance(1_000);
  history.begin();
  const hasOwners = plan.calls.some(({ ownerOf }) => ownerOf !== undefined);
  let pending = plan.faults.length + plan.calls.length;
  for (const fault of plan.faults)
    network.clock.schedule(fault.at, () => void world.inject(fault).finally(() => pending--));
  for (const call of plan.calls)
    network.clock.schedule(call.at, () => {
      const process = world.find(call.by);
      if (process) beginCall(history, process, call);
      pending--;
    });
  while ((pending > 0 || history.openCalls.length > 0) && history.now < AMPLE_MS + 100_000) {
    await network.advance(SAMPLE_MS);
    checkWaiting(history);
    checkRefusals(history);
    if (hasOwners) await checkOwners(history);
  }
  for (const process of history.processes) {
    process.sickUntil = 0;
    process.stuckUntil = 0;
  }
}

/** The command that plays a seed again. */
export function replayCommand(seed: number): string {
  return `npm run sim -- pool --first-seed ${seed} --seeds 1`;
}
