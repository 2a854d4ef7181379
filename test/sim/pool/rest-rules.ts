// The rules for a cluster whose calls and faults are over.
import { metricsText } from '../../../src/admin.ts';
import { beginCall } from './caller.ts';
import { type History, NEVER, type Process, type Rule } from './history.ts';
import { AMPLE_MS } from './plan.ts';
import type { World } from './world.ts';

/** Waits until nothing is left of calls and faults, and reports what stays. */
export async function checkAtRest({ history, network }: World, limitMs = 60_000): Promise<void> {
  // Peers give a silent connection up after 30 s, and gossip that missed a node waits for the next sync.
  for (let waitedMs = 0; waitedMs < limitMs; waitedMs += 1_000) {
    await network.advance(1_000);
    if (leftovers(history).next().done) return;
  }
  for (const [rule, text] of leftovers(history)) history.violate(rule, text);
}

type Findings = Generator<readonly [Rule, string]>;

/** The cheap checks come first. */
function* leftovers(history: History): Findings {
  for (const { name, runs } of history.processes.filter(({ isDead }) => !isDead))
    for (const { call } of runs) yield ['handlerLeft', `call ${call.id} still runs at ${name}`];
  for (const process of history.running) yield* wrongViews(history, process);
  for (const { name, pool } of history.running) {
    const { unreachableWorkers, waitingCalls } = pool!.workers.stats();
    if (waitingCalls > 0) yield ['gaugeLeft', `${name} has ${waitingCalls} calls in its queue`];
    if (unreachableWorkers.length > 0) yield ['gaugeLeft', `${name} counts ${unreachableWorkers} as unreachable`];
  }
  for (const { name, node } of history.running) {
    const gauges = node && metricsText(node.server).match(GAUGES_ABOVE_ZERO);
    if (gauges) yield ['gaugeLeft', `${name}: ${gauges.join('; ')}`];
  }
}

/** Without `rpcnet_client_waiting_calls`, which also counts the membership's attempts to reach failed nodes. */
const GAUGES_ABOVE_ZERO =
  /^rpcnet_\w*(active_calls|service_waiting_calls|demand|used_slots|longest_wait)\w*(\{.*\})? (?!0$).*/gm;

function* wrongViews(history: History, { name, node, pool, plan, machine }: Process): Findings {
  if (node === undefined) {
    if (machine.timers.size > 0) yield ['idlePool', `a timer keeps ${name} alive`];
    if (plan.idleConnectionMs && pool!.workers.registry.workers().length > 0)
      yield ['idlePool', `${name} still follows the cluster`];
    return;
  }
  const nodes = node.cluster.nodes();
  const truth = history.running.filter((process) => process.node).map((process) => `${process.name} alive`);
  const view = nodes
    .filter(({ state }) => state === 'alive' || state === 'suspect')
    .map(({ nodeId, state }) => `${nodeId} ${state}`);
  if (String(view.sort()) !== String(truth.sort())) yield ['oneView', `${name} sees ${view}`];
  if (plan.tier !== 'seed' || history.faults.some(({ kind }) => kind === 'cut' || kind === 'freeze')) return;
  for (const { nodeId, state } of nodes) {
    const last = history.processes.findLast((process) => process.name === nodeId);
    if (last && !last.isRunning && state !== (last.isDead ? 'failed' : 'left'))
      yield ['leftOrFailed', `${name} sees ${nodeId} as ${state}`];
  }
}

/** Lets each caller fill every slot again. The limit allows for an ejection of a minute, and for its trial. */
export async function checkSlotsAreFree({ history, network }: World, limitMs = 100_000): Promise<void> {
  const workers = history.running.filter(({ plan }) => plan.tier === 'worker');
  const slots = workers.reduce((sum, worker) => sum + Math.min(worker.slots, 4), 0);
  for (const caller of history.running.filter(
    ({ plan }) => plan.tier === 'caller' && plan.maxWaitingCalls === undefined,
  )) {
    const probe = {
      kind: 'probe',
      by: caller.name,
      at: history.now,
      items: 1,
      idempotent: true,
      workMs: AMPLE_MS,
      cancelMs: AMPLE_MS,
    } as const;
    const probes = Array.from({ length: slots }, () =>
      beginCall(history, caller, { ...probe, id: 1_000 + history.calls.size }),
    );
    const filled = (): number => probes.flatMap(({ runs }) => runs).filter(({ endedAt }) => endedAt === NEVER).length;
    while (filled() < slots && history.now < probe.at + limitMs) await network.advance(100);
    if (filled() < slots) history.violate('slotLeft', `${caller.name} can fill only ${filled()} of ${slots} slots`);
    for (const { controller } of probes) controller.abort();
    await network.advance(150);
  }
}

/** Called when every process should have closed. */
export function checkClosed(history: History): void {
  for (const { name, isDead, closingAt, closedAt, graceMs, machine } of history.processes) {
    if (isDead) continue;
    const tookMs = Math.round(closedAt - closingAt);
    if (tookMs > Math.min(graceMs + 3_000, AMPLE_MS))
      history.violate('closesInTime', `${name} took ${tookMs} ms of ${graceMs}`);
    for (const { delayMs, task } of machine.timers)
      history.violate('timerLeft', `${name}: ${delayMs} ms for ${String(task).slice(0, 80)}`);
  }
}
