// The rules for which worker gets a call, which call goes first, and how often a call is tried.
import { metricsText } from '../../../src/admin.ts';
import { isCandidate, mayGoTo } from './address-rules.ts';
import { type Call, type Fault, type History, isSilent, NEVER, type Process, type Run, SAMPLE_MS } from './history.ts';
import { canFailAtWorker, hasAddress, MAX_ATTEMPTS, serviceOf } from './plan.ts';

/** Called when a handler begins. pool.md: "a worker gets no new calls while its health is `NOT_SERVING`". */
export function checkReadiness(history: History, { process, call }: Run): void {
  if (call.kind !== 'all' && isKnownUnready(history, process, history.now))
    history.violate('notServing', `began at ${process.name}, which has been NOT_SERVING for seconds`, call);
}

/** Called every {@link SAMPLE_MS}. A worker that is not ready refuses calls itself, so only its metric shows that callers still send some. */
export function checkRefusals(history: History): void {
  const since = history.now - SAMPLE_MS;
  // `callAllWorkers` chooses no worker. It reports the refusal as that worker's outcome.
  const wereAllCalled = (): boolean =>
    [...history.calls.values()].some(({ kind, endedAt }) => kind === 'all' && endedAt + TRAVEL_MS >= since);
  for (const process of history.running.filter(({ node, unreadyAt }) => node && unreadyAt !== NEVER)) {
    const count = Number(UNREADY_REFUSALS.exec(metricsText(process.node!.server))?.[1] ?? 0);
    if (count > process.unreadyRefusals && isKnownUnready(history, process, since) && !wereAllCalled())
      history.violate('notServing', `${process.name} got a call although it has been NOT_SERVING for seconds`);
    process.unreadyRefusals = count;
  }
}

const UNREADY_REFUSALS = /^rpcnet_server_refused_calls\w*\{.*reason="notServing".*\} (\d+)$/m;

function isKnownUnready(history: History, { unreadyAt }: Process, at: number): boolean {
  return at - unreadyAt > GOSSIP_MS && !history.faultsBetween(unreadyAt, history.now).some(isSilent);
}

/** pool.md: "calls follow within about a second". */
const GOSSIP_MS = 2_000;

/** pool.md: "`maxAttempts` | 3 | attempts of one call". */
export function checkAttempts(history: History, call: Call): void {
  if (call.resume) return;
  // retries.md: a call that a graceful shutdown interrupts "is retried without using up an attempt".
  const isFree = (run: Run): boolean => run.endedAt + 1_000 >= run.process.closingAt;
  const failures = call.runs.filter((run) => (run.hasFailed || run.wasSick) && !isFree(run)).length;
  // A front makes its own attempts for each of the caller's, also for those that cost the caller none.
  const freeAtFronts = call.runs.filter((run) => run.process.plan.tier === 'front' && isFree(run)).length;
  const limit = call.viaFront ? MAX_ATTEMPTS * (MAX_ATTEMPTS + freeAtFronts) : MAX_ATTEMPTS;
  if (failures > limit) history.violate('maxAttempts', `failed ${failures} times`, call);
}

/** pool.md: "Calls with a higher `priority` go first". */
export function checkPriority(history: History, call: Call): void {
  const waitedUntil = call.runs[0]?.startedAt ?? call.endedAt;
  if (
    call.kind === 'all' ||
    // pool.md: a call that `maxRunningCalls` holds back "waits whatever its priority".
    call.heldAt !== undefined ||
    waitedUntil - call.at < 2 * TRAVEL_MS ||
    history.faultsFor(call, call.at, waitedUntil).some(isSilent)
  )
    return;
  const calls = [...history.calls.values()].filter(({ process }) => process === call.process);
  // A call can have had its turn, and wait on its connection behind a large request.
  if (calls.some(({ requestBytes }) => requestBytes !== undefined)) return;
  const overtakers = calls.filter((other) => {
    const ranAt = other.runs[0]?.startedAt ?? NEVER;
    const isLower = (other.priority ?? 0) < (call.priority ?? 0);
    const isBetween = ranAt > call.at + TRAVEL_MS && ranAt < waitedUntil - TRAVEL_MS;
    return (
      isLower && isBetween && isSameMethod(call, other) && sharesWorkers(history, [call, other], [call.at, waitedUntil])
    );
  });
  // One call can get ahead while this one is on its way to a worker that refuses it.
  if (overtakers.length >= 2)
    history.violate(
      'priority',
      `waited while calls of a lower priority began: ${overtakers.map(({ id }) => id)}`,
      call,
    );
}

/** The longest time from a call's turn in the queue to its handler: for a new connection and interceptors. */
export const TRAVEL_MS = 500;

/** A worker can be avoided for one method and not for another. */
export function isSameMethod(one: Call, other: Call): boolean {
  return one.process === other.process && one.kind === other.kind && serviceOf(one) === serviceOf(other);
}

/** Whether a call that waited between two times could have had the slot in which the other call began. */
export function sharesWorkers(
  history: History,
  [call, other]: readonly [Call, Call],
  wait: readonly [number, number],
): boolean {
  const [run] = other.runs;
  if (run === undefined || serviceOf(call) !== serviceOf(other)) return false;
  if (!call.broadcasts && !other.broadcasts && call.nodeId === other.nodeId && call.ownerOf === other.ownerOf)
    return true;
  // internals/routing.md: "trusted workers go before ejected ones". A call with an address has no other worker, so it also goes to an avoided one.
  const mayBeAvoided =
    run.process.readOnlyUntil > 0 ||
    history.faults.some(({ process }) => process.name === run.process.name) ||
    [...history.calls.values()].some(canFailAtWorker);
  if (mayBeAvoided && !hasAddress(call)) return false;
  return call.broadcasts ? run.process === call.runs[0]?.process : mayGoTo(call, run.process, wait);
}

/** pool.md: a worker is ejected "if most calls of a method fail there". Judges only a sick worker that is the only trouble of its service. */
export function checkEjection(history: History): void {
  for (const ofMailers of [false, true]) {
    const calls = [...history.calls.values()].filter(({ toMailer = false }) => toMailer === ofMailers);
    const faults = new Set(calls.flatMap((call) => history.faultsFor(call, 0, NEVER)));
    checkEjectionAmong(history, calls, [...faults]);
  }
}

function checkEjectionAmong(history: History, calls: readonly Call[], [fault, another]: readonly Fault[]): void {
  // routing.md: of the workers, the circuit breaker ejects "None while all of them fail".
  if (fault?.kind !== 'sick' || another || calls.some(canFailAtWorker)) return;
  // pool.md: an ejected worker gets calls "if no other worker matches".
  const others = history.processes.filter((process) => process !== fault.process && hasAlwaysServed(process));
  // pool.md: "A call with an address is retried only at its worker".
  const hasChoice = (call: Call): boolean =>
    !hasAddress(call) && !call.broadcasts && others.some((other) => isCandidate(call, other));
  // pool.md: an "affinity key that keeps failing" may not count.
  const failed = calls
    .flatMap(({ runs }) => runs)
    .filter(({ call, wasSick }) => wasSick && call.affinity === undefined && hasChoice(call));
  for (const { call } of failed) {
    const times = failed.filter((run) => isSameMethod(run.call, call)).map(({ startedAt }) => startedAt);
    // The fifth failure in a row ejects the worker. Calls that are on their way by then still arrive.
    const ejectedAt = (times.sort((a, b) => a - b)[4] ?? NEVER) + TRAVEL_MS;
    const count = times.filter((at) => at > ejectedAt).length;
    if (count > MAX_TRIALS)
      return history.violate(
        'avoidsSickWorker',
        `${fault.process.name} failed ${count} more calls after its first five`,
        call,
      );
  }
}

/** The pause between trials doubles from 250 ms, which makes seven in the longest sickness. The rest is for a breaker that begins anew. */
const MAX_TRIALS = 15;

export function hasAlwaysServed({ isRunning, readyAt, spareUntil, readOnlyUntil }: Process): boolean {
  return isRunning && readyAt === 0 && spareUntil === 0 && readOnlyUntil === 0;
}
