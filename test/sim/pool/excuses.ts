// When the manual lets a call fail. Every excuse quotes its sentence.
import type { RpcError } from '../../../src/index.ts';
import { type Call, type Fault, type History, NEVER } from './history.ts';
import { streamsRequests, timeoutOf } from './plan.ts';

interface FailedCall {
  readonly history: History;
  readonly call: Call;
  readonly error: RpcError;
  /** The hard faults that it can have felt. */
  readonly faults: readonly Fault[];
}

export function mayFail(failed: FailedCall): boolean {
  return [failsByItself, wasShed, ranOutOfTime, outlivedCaller, hadNoWorker, hadNoRetryLeft].some((excuse) => excuse(failed));
}

function failsByItself({ call }: FailedCall): boolean {
  // failures.md: "fails with that error".
  if (call.handler !== undefined && call.handler !== 'unavailableOnce' && call.runs.length > 0) return true;
  // workers.md: "anything else | it fails".
  return call.badItem !== undefined || (call.source !== undefined && (call.sourceFailsAfter ?? call.items) < call.items);
}

function wasShed({ history, call, error }: FailedCall): boolean {
  // workers.md: "To shed load, set `maxWaitingCalls`: further calls fail with `RESOURCE_EXHAUSTED`".
  if (error.message.includes('maxWaitingCalls') && call.firstItemAt === NEVER) return true;
  return call.viaFront === true && history.processes.some(({ plan }) => plan.tier === 'front' && plan.maxWaitingCalls !== undefined);
}

function ranOutOfTime({ call, error, faults }: FailedCall): boolean {
  // workers.md: "All attempts share the call's timeout."
  // workers.md: "A call fails at once if its backoff would end after its deadline."
  const canBackOff = call.runs.length > 0 || call.withoutWorkerMs > 0 || faults.length > 0;
  if (call.endedAt >= dueAt(call) - (canBackOff ? 1_200 : 150)) return true;
  // workers.md: "the longest wait for an item". A front is silent while it waits for a worker.
  const canBeSilent = call.viaFront === true || (faults.length > 0 && !call.resume);
  return call.itemTimeoutMs !== undefined && error.code === 'DEADLINE_EXCEEDED' && canBeSilent;
}

function outlivedCaller({ call }: FailedCall): boolean {
  const { closingAt, graceMs } = call.process;
  // membership.md: "Calls to workers that are left after `graceMs` fail with `CANCELLED`".
  if (call.endedAt >= closingAt + graceMs - 1) return true;
  // membership.md: "Once the node serves no more calls, it sends no new ones". An interceptor can hold a call until then.
  return call.at + 20 >= closingAt;
}

function hadNoWorker({ call, faults }: FailedCall): boolean {
  // failures.md: "up to 10 s for a worker to appear". Gossip takes some of that time.
  if (call.withoutWorkerMs >= 8_000) return true;
  // workers.md: "a caller that is closing learns of new workers more slowly".
  if (call.withoutWorkerMs > 0 && call.process.closingAt < call.endedAt) return true;
  // workers.md: "attempts of one call". Only a sick worker was there for them.
  if (call.withoutWorkerMs > 0 && faults.some(({ kind }) => kind === 'sick' || kind === 'stuck')) return true;
  // failures.md: "A caller that is frozen or cut off for over five seconds loses all its workers at once, so any of its calls can fail."
  const ofCallers = faults.filter(({ process }) => process.name === call.process.name || (call.viaFront && process.plan.tier === 'front'));
  return ofCallers.some(({ at, until }) => until - at > 5_000);
}

function hadNoRetryLeft({ history, call, error, faults }: FailedCall): boolean {
  // workers.md: "`closeOnSignal.graceMs` | every `joinCluster` | 10 s | the longest call".
  const wasCutShort = history.processes.some(({ plan, closingAt, closedAt, graceMs }) => {
    const endsCallsAt = call.movesAtClose && call.resume && call.idempotent ? closingAt : closingAt + graceMs;
    return plan.tier !== 'caller' && endsCallsAt <= call.endedAt && closedAt >= call.at - 200;
  });
  const harmful = faults.length === 1 ? faults.filter((fault) => !isBriefFreeze(fault)) : faults;
  // A front reports the shutdown of its worker as an error of its own.
  const troubles = harmful.length + Number(call.handler === 'unavailableOnce') + Number(wasCutShort && call.viaFront === true);
  // workers.md: "two workers crashed with it | it fails".
  // failures.md: "The table is about one fault at a time: a call that meets several can use up its attempts."
  if (troubles > 1) return true;
  // workers.md: "A call that is not idempotent never runs twice."
  // workers.md: "A stream of responses is retried until its first item."
  const canRepeat = call.idempotent && canResend(call) && (call.firstItemAt === NEVER || call.resume);
  return !canRepeat && !error.notTaken && (troubles > 0 || wasCutShort);
}

/** Whether the call's requests can be sent a second time. */
export function canResend(call: Call): boolean {
  // workers.md: "Any other upload is not retried once a worker has accepted it."
  if (call.source !== undefined && call.source !== 'function') return false;
  // workers.md: "An upload that an interceptor of `intercept()` wraps in a generator is not retried either."
  return !streamsRequests(call) || call.process.plan.callInterceptor !== 'wrap';
}

export function isBriefFreeze({ kind, at, until }: Fault): boolean {
  return kind === 'freeze' && until - at < 4_000;
}

/** When the call times out, or its caller gives up. */
export function dueAt(call: Call): number {
  return call.at + Math.min(timeoutOf(call) ?? NEVER, call.cancelMs ?? NEVER, call.leaveMs ?? NEVER);
}
