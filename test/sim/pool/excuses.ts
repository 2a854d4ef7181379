// When the manual lets a call fail. Every excuse quotes its sentence, and names the codes that it allows.
import type { ErrorCode, RpcError } from '../../../src/index.ts';
import { type Call, type Fault, type History, NEVER, type Process } from './history.ts';
import { hasAddress, MAX_ATTEMPTS, serviceOf, streamsRequests, timeoutOf } from './plan.ts';
import { readyWorkersWith, viewsBetween } from './views.ts';

interface FailedCall {
  readonly call: Call;
  readonly error: RpcError;
  /** The workers and fronts that it has tried or names, in all their lives. */
  readonly tried: readonly Process[];
  /** The hard faults that it can have felt, at its caller and at those. */
  readonly faults: readonly Fault[];
  readonly hasMailers: boolean;
}

/** Yields the codes with which a call may have failed. */
type Codes = Generator<ErrorCode>;

export function mayFail(history: History, call: Call, error: RpcError): boolean {
  const workers = new Set([
    ...(call.nodeId === undefined ? [] : [call.nodeId]),
    ...call.runs.map(({ process }) => process.name),
    ...[error, ...call.frontErrors].flatMap(({ attempts }) => attempts).map(({ worker }) => worker),
  ]);
  const names = new Set([call.process.name, ...workers]);
  const tried = history.processes.filter(({ name }) => workers.has(name));
  const faults = history
    .faultsFor(call, call.at, call.endedAt)
    .filter(({ process, from }) => names.has(process.name) && (from === undefined || names.has(from)));
  const hasMailers = history.processes.some(({ plan }) => plan.tier === 'mailer');
  const isExcused = (cause: RpcError): boolean =>
    EXCUSES.some((excuse) => [...excuse({ call, error: cause, tried, faults, hasMailers })].includes(cause.code));
  // errors.md: if a handler lets the error of its own call escape, "`UNAVAILABLE` and `DEADLINE_EXCEEDED` keep their code. Every other
  // code, even `NOT_FOUND`, becomes `INTERNAL`."
  const passedOn = call.frontErrors.filter(
    ({ code }) => error.code === (code === 'UNAVAILABLE' || code === 'DEADLINE_EXCEEDED' ? code : 'INTERNAL'),
  );
  return [error, ...passedOn].some(isExcused);
}

const EXCUSES = [
  failsByItself,
  wasShed,
  ranOutOfTime,
  outlivedCaller,
  hadNoWorker,
  missedBroadcast,
  hadOnlyBadWorkers,
  hadNoRetryLeft,
];

function* failsByItself({ call }: FailedCall): Codes {
  // failures.md: "If a handler throws, the caller gets an error."
  if (call.handler === 'throws' && call.runs.length > 0) yield 'INTERNAL';
  if (call.handler === 'unavailable' && call.runs.some(({ hasFailed }) => hasFailed)) yield 'UNAVAILABLE';
  // failures.md: "handler never returns | `DEADLINE_EXCEEDED`".
  if (call.handler === 'hangs' && call.runs.some(({ hasFailed }) => hasFailed)) yield 'DEADLINE_EXCEEDED';
  // retries.md: "Any other error fails the call".
  if (call.badItem === 'request') yield 'INVALID_ARGUMENT';
  if (call.badItem === 'response') yield 'INTERNAL';
  if (call.source !== undefined && (call.sourceFailsAfter ?? call.items) < call.items) yield 'CANCELLED';
}

function* wasShed({ call, error }: FailedCall): Codes {
  // pool.md: above `maxWaitingCalls`, a call "fails at once with `RESOURCE_EXHAUSTED`".
  if (error.message.includes('maxWaitingCalls') && (call.firstItemAt === NEVER || call.frontErrors.includes(error)))
    yield 'RESOURCE_EXHAUSTED';
}

function* ranOutOfTime(failed: FailedCall): Codes {
  const { call, error, faults } = failed;
  const leftMs = call.at + (timeoutOf(call) ?? NEVER) - call.endedAt;
  if (call.endedAt >= call.at + Math.min(call.cancelMs ?? NEVER, call.leaveMs ?? NEVER) - 1) yield 'CANCELLED';
  // retries.md: "All attempts share the call's timeout".
  if (leftMs <= 150) yield 'DEADLINE_EXCEEDED';
  // workers.md: "further calls wait at their caller until a worker is free or they time out". The error then says whether workers were full or missing.
  if (leftMs <= 150) yield* ['RESOURCE_EXHAUSTED', ...noWorkerCodes(failed)];
  // retries.md: "A call fails at once if its backoff would end after its deadline."
  const canBackOff = error.attempts.length > 0 && (error.notTaken || call.idempotent || call.resume);
  if (canBackOff && leftMs <= Math.max(1_200, error.retryAfterMs ?? 0)) yield 'UNAVAILABLE';
  // call-options.md: "the longest wait for an item". A front is silent while it waits for a worker.
  if (call.itemTimeoutMs !== undefined && (call.viaFront || (faults.length > 0 && !(call.resume && canRepeat(call)))))
    yield 'DEADLINE_EXCEEDED';
}

function* outlivedCaller({ call }: FailedCall): Codes {
  const { closingAt, graceMs } = call.process;
  // reference/shutdown.md: "Calls to workers that are left after `graceMs` fail with `CANCELLED`".
  if (call.endedAt >= closingAt + graceMs - 1) yield 'CANCELLED';
  // reference/shutdown.md: "Once the node serves no more calls, it sends no new ones". An interceptor can hold a call until then.
  if (call.at + 20 >= closingAt) yield 'CANCELLED';
}

function* hadNoWorker(failed: FailedCall): Codes {
  const { call, faults } = failed;
  // pool.md: "a call waits for `waitForWorkerMs`, and then fails". Gossip takes some of that time.
  // pool.md: "While that worker is missing, unreachable or not ready, a call waits for `waitForWorkerMs`".
  if (call.withoutWorkerMs >= 8_000 && !hadOwner(call)) yield* noWorkerCodes(failed);
  // reference/shutdown.md: "a caller that is closing learns of new workers more slowly".
  if (call.withoutWorkerMs > 0 && call.process.closingAt < call.endedAt) yield 'UNAVAILABLE';
  // failures.md: if the caller "is paused or cut off for more than five seconds", "any of its calls can fail".
  const isCaller = ({ name, plan }: Process): boolean => name === call.process.name || plan.tier === 'front';
  if (
    faults.some(
      ({ kind, process, at, until }) =>
        isCaller(process) && (kind === 'freeze' || kind === 'cut') && until - at > 5_000,
    )
  )
    yield 'UNAVAILABLE';
}

/** sharded-state.md: "If the owner is full or unreachable, a call waits until the owner can accept it or is declared failed". */
function hadOwner(call: Call): boolean {
  if (call.ownerOf === undefined) return false;
  return viewsBetween(call.process, call.endedAt, call.endedAt).every(
    (view) => readyWorkersWith(view, serviceOf(call)).length > 0,
  );
}

function* noWorkerCodes({ call, hasMailers }: FailedCall): Codes {
  yield 'UNAVAILABLE';
  // pool.md: "While no ready worker has the method". Without a filter, a call also finds the other tier, which lacks it.
  // Workers and mailers match the same filter.
  if (call.hasNoFilter || call.toMailer || hasMailers) yield 'UNIMPLEMENTED';
}

/** pool.md: "A broadcast waits for a slot at a busy worker. For a worker that is unreachable or not ready, the outcome is an error." */
function* missedBroadcast({ call, error, tried, faults }: FailedCall): Codes {
  const { nodeId, process, at, endedAt } = call;
  if (!call.broadcasts || nodeId === undefined) return;
  const seemedAway = viewsBetween(process, at, endedAt).some(
    (view) => !readyWorkersWith(view, serviceOf(call)).includes(nodeId),
  );
  // The worker itself knows before gossip tells the caller.
  const hasRefused = error.message.includes('NOT_SERVING') && tried.some(({ readyAt }) => readyAt > at);
  const hasStopped = tried.some(({ closingAt, closedAt }) => closingAt <= endedAt && closedAt + STALE_VIEW_MS >= at);
  const wasUnreachable = faults.some(
    (fault) => fault.kind !== 'sick' && fault.kind !== 'stuck' && !isBriefFreeze(fault),
  );
  if (seemedAway || hasRefused || hasStopped || wasUnreachable) yield 'UNAVAILABLE';
  // internals/routing.md: "A worker that has no service yet is tried for any call." The worker has restarted under the broadcast.
  if (seemedAway && tried.some(({ beganWithoutService, readyAt }) => beganWithoutService && readyAt > at))
    yield 'UNIMPLEMENTED';
}

/** For how long a caller may still count a worker that has left. */
const STALE_VIEW_MS = 2_000;

function* hadOnlyBadWorkers({ call, error, tried, faults }: FailedCall): Codes {
  const sickRuns = call.runs.filter(({ wasSick }) => wasSick).length;
  // retries.md: a generator is sent again "only if no worker has accepted it". So each attempt is a new call of the front, which may choose the sick worker again.
  if (sickRuns >= MAX_ATTEMPTS && call.viaFront && streamsRequests(call)) yield 'UNAVAILABLE';
  // pool.md: "A call with an address is retried only at its worker".
  if (call.withoutWorkerMs === 0 && !hasAddress(call)) return;
  // pool.md: "attempts of one call". Only a sick worker was there for them.
  if (sickRuns >= MAX_ATTEMPTS) yield 'UNAVAILABLE';
  // retries.md: "In any 10 s, a caller makes at most 100 retries for each service".
  if (sickRuns > 0 && error.message.includes('too many calls are being retried')) yield 'UNAVAILABLE';
  // retries.md: "The stream fails five times without progress".
  if (call.itemTimeoutMs !== undefined && call.runs.length >= 5 && faults.some(({ kind }) => kind === 'stuck'))
    yield 'DEADLINE_EXCEEDED';
  // membership.md: a read-only node runs only `@safe` methods, and "refuses other calls with `UNAVAILABLE`".
  if (error.message.includes('read-only') && tried.some(({ readOnlyUntil }) => readOnlyUntil > call.at))
    yield 'UNAVAILABLE';
}

function* hadNoRetryLeft({ call, error, tried, faults }: FailedCall): Codes {
  // call-options.md: "`closeOnSignal.graceMs` | every `joinCluster` | the longest call".
  const wasCutShort = tried.some(({ closingAt, closedAt, graceMs }) => {
    const endsCallsAt = call.movesAtClose && call.resume && call.idempotent ? closingAt : closingAt + graceMs;
    return endsCallsAt <= call.endedAt && closedAt >= call.at - 200;
  });
  const harmful = faults.filter(
    (fault, index) => !isBriefFreeze(fault) && !isSameCrash(call, fault, faults[index - 1]),
  );
  const hasHandlerFailed = call.runs.some(
    ({ hasFailed }) => hasFailed || call.handler === 'throws' || call.badItem === 'response',
  );
  // A front reports the shutdown of its worker as an error of its own.
  const troubles = harmful.length + Number(hasHandlerFailed) + Number(wasCutShort && call.viaFront === true);
  // retries.md: retries stop when "Two workers have crashed while running the call".
  // failures.md: "a call that meets several failures can use up its attempts and fail."
  if (troubles > 1) yield 'UNAVAILABLE';
  if (!canRepeat(call) && !error.notTaken && (troubles > 0 || wasCutShort)) yield 'UNAVAILABLE';
}

/** retries.md: "Workers that die together count as one crash" of a resumable stream. */
function isSameCrash(call: Call, fault: Fault, previous: Fault | undefined): boolean {
  if (!call.resume || call.viaFront || previous?.kind !== 'kill' || fault.kind !== 'kill') return false;
  const hasRunAt = ({ process }: Fault): boolean => call.runs.some((run) => run.process === process);
  return fault.at - previous.at <= call.process.machine.latencyMs && !(hasRunAt(fault) && hasRunAt(previous));
}

function canRepeat(call: Call): boolean {
  // retries.md: "A call that is not idempotent runs at most once." The manual exempts streams that resume.
  // retries.md: "An idempotent stream is retried only until its first item".
  return call.idempotent === true && canResend(call) && (call.firstItemAt === NEVER || call.resume !== undefined);
}

/** Whether the call's requests can be sent a second time. */
export function canResend(call: Call): boolean {
  // retries.md: a stream or a generator is sent again "only if no worker has accepted it".
  if (call.source !== undefined && call.source !== 'function') return false;
  // retries.md: "An upload that an interceptor of `intercept()` wraps in a generator is not retried either."
  return !streamsRequests(call) || call.broadcasts === true || call.process.plan.callInterceptor !== 'wrap';
}

export function isBriefFreeze({ kind, at, until }: Fault): boolean {
  return kind === 'freeze' && until - at < 4_000;
}

/** When the call times out, or its caller gives up. */
export function dueAt(call: Call): number {
  return call.at + Math.min(timeoutOf(call) ?? NEVER, call.cancelMs ?? NEVER, call.leaveMs ?? NEVER);
}
