// The rules for tenants: their shares of the workers, and their limits. They judge by the runs of handlers, and use none of the pool's counts.
import { TENANT_LIMIT_KEY } from '../../../src/base/errors/rpc-error.ts';
import { RpcError } from '../../../src/index.ts';
import { dueAt } from './excuses.ts';
import { type Call, type History, isSilent, NEVER, type Run } from './history.ts';
import { hasAddress, LIMITED_TENANT, serviceOf, streamsResponses } from './plan.ts';
import { isSameMethod, TRAVEL_MS } from './routing-rules.ts';

/**
 * routing.md: "A free slot goes to the tenant with the fewest running calls. In a tie, the
 * slot goes to the tenant that has used the least extra worker time."
 * Judges what other tenants got while this call waited for its first run.
 */
export function checkShares(history: History, call: Call): void {
  // An attempt at a silent worker counts as running, although no handler shows it.
  const silentAt = Math.min(
    ...history.faultsFor(call, call.at, NEVER).map((fault) => (isSilent(fault) ? fault.at : NEVER)),
  );
  const [from, to] = [call.at + TRAVEL_MS, Math.min(waitedUntil(call), silentAt) - TRAVEL_MS];
  if (to <= from || !takesAnySlot(call) || call.heldAt !== undefined) return;
  const calls = callsBeside(history, call);
  // A call can have had its turn, and wait on its connection behind a large request.
  if (calls.some(({ requestBytes }) => requestBytes !== undefined)) return;
  const own = calls.filter(({ tenant }) => tenant === call.tenant);
  for (const tenant of new Set(calls.map((other) => other.tenant))) {
    if (tenant === call.tenant) continue;
    const theirs = calls.filter((other) => other.tenant === tenant && takesAnySlot(other));
    const begun = theirs
      .filter((other) => isSameMethod(call, other) && (other.priority ?? 0) === (call.priority ?? 0))
      .flatMap(({ runs }) => runs.slice(0, 1))
      .filter(({ startedAt }) => startedAt > from && startedAt < to)
      .filter((run) => !beganBesideStreams(run, theirs));
    const unfair = begun.filter(
      ({ startedAt }) => surelyRunning(theirs, startedAt).length > mostRunning(own, startedAt),
    );
    // One call can get ahead while this one is on its way to a worker that refuses it.
    if (unfair.length >= 2)
      history.violate('fewestRunning', `waited while ${tenant} began calls ${unfair.map((run) => run.call.id)}`, call);
    const leadMs = leadOf(begun, own, [from, to]);
    if (leadMs > 0) history.violate('workerTime', `${tenant} got ${Math.round(leadMs)} ms too much`, call);
  }
}

/** Calls are never interrupted, so a tenant may be ahead by its longest call in each slot that it has used at once, and by one more. */
function leadOf(begun: readonly Run[], own: readonly Call[], [from, to]: readonly [number, number]): number {
  const within = (start: number, end: number): number => Math.max(0, Math.min(end, to) - Math.max(start, from));
  const lengths = begun.map((run) => within(run.startedAt, endOf(run)));
  const atOnce = begun.map(({ startedAt }) => begun.filter((run) => isRunningAt(run, startedAt)).length);
  const ownLengths = own.flatMap((call) => call.runs.map(({ startedAt }) => within(startedAt, call.endedAt)));
  const allowedMs = (Math.max(0, ...atOnce) + 1) * Math.max(0, ...lengths) + 2 * TRAVEL_MS;
  return sum(lengths) - sum(ownLengths) - allowedMs;
}

/**
 * routing.md: "A tenant that runs only streams, such as subscriptions, keeps its round-robin turn
 * for a call of another method."
 */
function beganBesideStreams({ call, startedAt }: Run, calls: readonly Call[]): boolean {
  const running = surelyRunning(calls, startedAt);
  return running.length > 0 && running.every((other) => streamsResponses(other) && !isSameMethod(call, other));
}

/** The calls that were running for certain when the caller sent a call that began at `at`. */
function surelyRunning(calls: readonly Call[], at: number): Call[] {
  return calls.filter(({ runs }) => runs.some((run) => run.startedAt < at - TRAVEL_MS && endOf(run) > at));
}

/** How many attempts of the calls can have been running then. */
function mostRunning(calls: readonly Call[], at: number): number {
  const open = calls.filter(({ endedAt }) => endedAt > at - TRAVEL_MS);
  return open.flatMap(({ runs }) => runs).filter(({ startedAt }) => startedAt < at + 100).length;
}

/** Whether the call competes for every worker of its service. pool.md lets a call with an affinity overtake, and be overtaken. */
function takesAnySlot(call: Call): boolean {
  return call.kind !== 'all' && !hasAddress(call) && !call.broadcasts && !call.viaFront && call.affinity === undefined;
}

/** pool.md: "Above `maxRunningCalls`, a call waits", and "Above `maxWaitingCalls`, a new call fails". */
export function checkTenantLimits(history: History, call: Call): void {
  const limits = limitsOf(call);
  if (limits === undefined) return;
  const { maxRunningCalls, maxWaitingCalls = NEVER } = limits;
  const others = callsBeside(history, call).filter(({ id, tenant }) => tenant === call.tenant && id !== call.id);
  const isCounted = (other: Call, at: number): boolean =>
    other.runs.some((run) => isRunningAt(run, at) && at < permitKeptUntil(history, other, run));
  for (const { startedAt } of call.runs) {
    const count = [call, ...others].filter((other) => isCounted(other, startedAt)).length;
    if (count > maxRunningCalls) history.violate('tenantRunning', `${count} calls ran at once`, call);
  }
  const open = others.filter(({ at, endedAt }) => at <= call.endedAt && endedAt >= call.at);
  if (call.error instanceof RpcError && call.error.metadata[TENANT_LIMIT_KEY] && open.length < maxWaitingCalls)
    history.violate('tenantWaiting', `was refused beside only ${open.length} calls`, call);
  // A call that a worker has refused returns to the queue in any case, but it counts as running.
  const at = call.at + TRAVEL_MS;
  const waiting = [call, ...others].filter((other) => other.at <= call.at && waitedUntil(other) > at);
  // A `createPool` applies the limit only once a seed has listed the workers, and a frozen caller applies none.
  const isDelayed = history
    .faultsBetween(call.at, at)
    .some(({ process }) => call.process.plan.isOutside || process === call.process);
  if (waiting.length > maxRunningCalls + maxWaitingCalls && !isDelayed)
    history.violate('tenantWaiting', `${waiting.length} calls waited at once`, call);
}

/** The caller can end a stream before its reader or its handler learns of that. */
function permitKeptUntil(history: History, call: Call, run: Run): number {
  const until = Math.min(call.endedAt, dueAt(call));
  if (!streamsResponses(call)) return until;
  const silences = history.faultsFor(call, run.startedAt, endOf(run)).filter(isSilent);
  return Math.min(until, endOf(run) - 200, ...silences.map(({ at }) => at));
}

/** Whether the tenant has so many other open calls that its `maxRunningCalls` may hold this one back. */
export function mayBeHeld(call: Call, open: readonly Call[]): boolean {
  const limits = limitsOf(call);
  if (limits === undefined) return false;
  return open.filter((other) => other.tenant === call.tenant && isBeside(call, other)).length > limits.maxRunningCalls;
}

function limitsOf({ tenant, process }: Call): Call['process']['plan']['tenantLimits'] {
  return tenant === LIMITED_TENANT ? process.plan.tenantLimits : undefined;
}

function callsBeside(history: History, call: Call): Call[] {
  return [...history.calls.values()].filter((other) => isBeside(call, other));
}

/** Whether two calls go from the same caller to the same service. */
function isBeside(call: Call, other: Call): boolean {
  return other.process === call.process && other.kind !== 'all' && serviceOf(other) === serviceOf(call);
}

function waitedUntil({ runs, endedAt }: Call): number {
  return Math.min(runs[0]?.startedAt ?? NEVER, endedAt);
}

function isRunningAt(run: Run, at: number): boolean {
  return run.startedAt <= at && at < endOf(run);
}

function endOf({ endedAt, abortedAt, process }: Run): number {
  return Math.min(endedAt, abortedAt, process.diedAt);
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
