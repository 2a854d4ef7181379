// The rules for one call, checked on the finished history.
import { isReason } from '../../../src/base/errors/reasons.ts';
import { RpcError } from '../../../src/index.ts';
import { checkOutcomes } from './address-rules.ts';
import { canResend, dueAt, isBriefFreeze, mayFail } from './excuses.ts';
import { AFTERMATH_MS, type Call, type Fault, type History, isSilent, NEVER, type Rule } from './history.ts';
import { checkAttempts, checkPriority, sharesWorkers } from './routing-rules.ts';
import { checkShares, checkTenantLimits } from './tenant-rules.ts';

export function checkCall(history: History, call: Call): void {
  const parts = call.broadcasts ? partsOf(call) : [];
  for (const part of call.broadcasts ? parts : [call]) {
    checkRuns(history, part);
    checkAttempts(history, part);
  }
  checkSignals(history, call);
  checkReasons(history, call);
  if (call.process.isDead) return;
  if (call.endedAt === NEVER) return history.violate('settles', 'never ended', call);
  if (call.openSources > 0) history.violate('sourceClosed', 'its stream of requests is still open', call);
  checkDeadline(history, call);
  for (const judged of [call, ...parts]) checkError(history, judged);
  checkOutcomes(history, call);
  checkSecondWorker(history, call);
  checkLostWorker(history, call);
  checkVanishedMachine(history, call);
  checkPriority(history, call);
  checkShares(history, call);
  checkTenantLimits(history, call);
}

/** internals/routing.md: "A broadcast is one call with a `nodeId` for each worker". */
function partsOf(call: Call): Call[] {
  const { parts = [], runs } = call;
  const names = new Set([...parts.map(({ nodeId }) => nodeId), ...runs.map(({ process }) => process.name)]);
  return [...names].map((nodeId) => ({
    ...call,
    nodeId,
    error: undefined,
    runs: runs.filter(({ process }) => process.name === nodeId),
    ...parts.find((part) => part.nodeId === nodeId),
  }));
}

/** reasons.md: each further attempt is logged with its reason and its worker. */
function checkReasons(history: History, call: Call): void {
  const unused = call.furtherAttempts.filter(({ reason }) => isReason(reason)).map(({ to }) => to);
  const unexplained = call.runs.filter(({ process }) => {
    const index = unused.indexOf(process.name);
    if (index >= 0) unused.splice(index, 1);
    return index < 0;
  });
  // Each worker of a broadcast gets a first attempt, and each run at a front makes a call of its own.
  const isToAll = call.broadcasts || call.kind === 'all';
  const firstAttempts = isToAll
    ? new Set(call.runs.map(({ process }) => (call.kind === 'all' ? process : process.name))).size
    : 1 + call.runs.filter(({ process }) => process.plan.tier === 'front').length;
  if (unexplained.length > firstAttempts) history.violate('hasReason', whereItRan(call), call);
}

function checkRuns(history: History, call: Call): void {
  const places = call.runs.map(({ process }) => (call.kind === 'all' ? process : process.plan.tier));
  if (!call.idempotent && !call.resume && new Set(places).size < places.length)
    history.violate('atMostOnce', whereItRan(call), call);
  // A planned failure is always at the same item, so no run gets further. retries.md: "A graceful shutdown counts as neither a crash nor a failure".
  const failures = call.runs.filter((run) => run.hasFailed && run.endedAt + 1_000 < run.process.closingAt).length;
  // A front makes its own attempts for each of the caller's.
  if (failures > MAX_FAILURES * (call.viaFront ? 3 : 1))
    history.violate('boundedRuns', `failed ${failures} times at the same item`, call);
}

/** Five, and the two retries of the last resumption. */
const MAX_FAILURES = 7;

function checkSignals(history: History, call: Call): void {
  const overAt = Math.min(call.endedAt, call.process.diedAt);
  const faults = history.faultsFor(call, call.at, overAt + 1_000).filter(isSilent);
  const limit = Math.max(overAt + 1_000, ...faults.map(({ until }) => until + AFTERMATH_MS));
  for (const { process, abortedAt, endedAt } of call.runs) {
    const toldAt = Math.min(abortedAt, endedAt, process.diedAt);
    if (toldAt <= limit) continue;
    const text = `its handler at ${process.name} got the signal ${Math.round(toldAt - overAt)} ms after the end`;
    history.violate(overAt === call.endedAt ? 'signal' : 'endsWithCaller', text, call);
  }
}

function checkDeadline(history: History, call: Call): void {
  // A caller cannot see the end while it is frozen, or busy with an item.
  const thaws = history.faults
    .filter(({ kind, process }) => kind === 'freeze' && process === call.process)
    .map(({ until }) => until);
  const lateMs = call.endedAt - Math.max(dueAt(call), call.lastReadAt, ...thaws);
  if (lateMs > 50) history.violate('deadline', `ended ${Math.round(lateMs)} ms late`, call);
}

function checkError(history: History, call: Call): void {
  const { error, runs } = call;
  for (const outcome of call.outcomes ?? []) {
    const hasRun = runs.some((run) => run.process.name === outcome.worker.nodeId);
    if (hasRun && 'error' in outcome && outcome.error?.notTaken)
      history.violate('notTaken', outcome.error.message, call);
  }
  if (error === undefined) return;
  if (!(error instanceof RpcError)) return history.violate('errorClass', String(error), call);
  const text = `${error.code} ${error.message}; ${whereItRan(call)}`;
  if (error.notTaken && runs.length > 0) history.violate('notTaken', text, call);
  // pool.md: a call that has waited in vain for the worker that it names "fails with an `UNAVAILABLE` error that names the worker".
  if (
    call.nodeId !== undefined &&
    error.notTaken &&
    error.code === 'UNAVAILABLE' &&
    !error.message.includes(call.nodeId)
  )
    history.violate('address', `its error does not name ${call.nodeId}: ${text}`, call);
  const faults = history.faultsFor(call, call.at, call.endedAt);
  if (!mayFail(history, call, error)) history.violate(ruleAgainstFailure(call, faults), text, call);
}

function ruleAgainstFailure(call: Call, faults: readonly Fault[]): Rule {
  if (faults.length === 0) return call.process.closingAt <= call.endedAt ? 'callerFinishes' : 'losesNothing';
  if (faults.every(isBriefFreeze)) return 'onlyLate';
  if (call.runs.length === 0) return 'untakenGoesOn';
  return faults.some(({ kind }) => kind === 'sick' || kind === 'stuck') ? 'survivesSickWorker' : 'survivesOneFault';
}

/** From when the call is owed a second worker, because its first one has been declared failed for certain. */
export function secondWorkerDueAt(history: History, call: Call): number {
  const fault = lossOfWorker(history, call);
  if (fault === undefined || !isSilent(fault) || !call.idempotent || !canResend(call) || call.withoutWorkerMs > 0)
    return NEVER;
  // pool.md: "A call with an address is retried only at its worker". A key gets a new owner, but a name does not.
  if (call.nodeId !== undefined) return NEVER;
  // retries.md: "An idempotent stream is retried only until its first item".
  if (call.firstItemAt < fault.at + 1_000) return NEVER;
  return Math.max(fault.at + 11_000, call.at);
}

function checkSecondWorker(history: History, call: Call): void {
  const owedAt = secondWorkerDueAt(history, call);
  const movedAt = call.runs[1]?.startedAt ?? call.endedAt;
  if (movedAt <= owedAt) return;
  const overtakers = [...history.calls.values()].filter((other) => {
    const ranAt = other.runs[0]?.startedAt ?? NEVER;
    const sharesQueue =
      other.process === call.process &&
      other.kind !== 'all' &&
      sharesWorkers(history, [call, other], [owedAt, movedAt]);
    // pool.md: "Calls with a higher `priority` go first".
    return (
      sharesQueue &&
      (other.priority ?? 0) <= (call.priority ?? 0) &&
      other.at > call.at &&
      ranAt > owedAt &&
      ranAt < movedAt
    );
  });
  if (overtakers.length >= 2)
    history.violate('secondWorker', `stayed at a failed worker while ${overtakers.length} younger calls ran`, call);
}

function checkLostWorker(history: History, call: Call): void {
  const fault = lossOfWorker(history, call);
  if (fault === undefined || call.idempotent || call.resume) return;
  const waitedMs = call.endedAt - Math.max(fault.at, call.lastReadAt);
  // internals/routing.md: "sends its next ping within 5 s, and times out 20 s after that ping"
  if (waitedMs > (fault.kind === 'kill' ? 1_000 : 25_500))
    history.violate('leavesLostWorker', `ended ${Math.round(waitedMs)} ms after the ${fault.kind}`, call);
}

/** failures.md: when the cluster declares a node failed, "Resumable streams continue elsewhere, if the machine is lost". */
function checkVanishedMachine(history: History, call: Call): void {
  const fault = lossOfWorker(history, call);
  if (fault?.kind !== 'vanish' || !call.resume || call.firstItemAt > fault.at || call.nodeId !== undefined) return;
  // A stream that has left its machine may still wait for a worker, for a slot or for its reader.
  const hasLimits = history.processes.some(({ plan, slots }) => plan.tier === fault.process.plan.tier && slots < NEVER);
  if (call.withoutWorkerMs > 0 || hasLimits || call.readMs) return;
  const waitedMs = (call.runs[1]?.startedAt ?? call.endedAt) - fault.at;
  if (waitedMs > 11_000)
    history.violate('streamMoves', `stayed at a vanished machine for ${Math.round(waitedMs)} ms`, call);
}

/** The only fault during a call, if it took the call's first worker away for longer than a connection lasts. */
function lossOfWorker(history: History, call: Call): Fault | undefined {
  const [fault, another] = history.faultsFor(call, call.at, call.endedAt);
  const [run] = call.runs;
  if (!fault || another || call.viaFront || call.kind === 'all' || call.broadcasts) return undefined;
  // A peer that is its own worker is frozen or cut off together with it.
  if (fault.process === call.process) return undefined;
  if (run?.process !== fault.process || run.startedAt > fault.at || run.endedAt <= fault.at) return undefined;
  const isLong = isSilent(fault) && fault.from === undefined && fault.until - fault.at > 20_000;
  return isLong || fault.kind === 'kill' || fault.kind === 'vanish' ? fault : undefined;
}

function whereItRan({ runs }: Call): string {
  return `ran at [${runs.map(({ process }) => process.name)}]`;
}
