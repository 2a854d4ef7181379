// The rules that are checked while calls run: no worker has too many, and none idles while a call needs it.
import { isCandidate, mayGoTo } from './address-rules.ts';
import { secondWorkerDueAt } from './call-rules.ts';
import { dueAt } from './excuses.ts';
import { type Call, type History, NEVER, type Process, type Run, SAMPLE_MS } from './history.ts';
import { canFailAtWorker, hasAddress } from './plan.ts';
import { hasAlwaysServed } from './routing-rules.ts';
import { mayBeHeld } from './tenant-rules.ts';

/** Called when a handler begins. */
export function checkSlots(history: History, { process, call }: Run): void {
  const { name, capacity, resizedAt, plan } = process;
  const runs = [...process.runs].filter((run) => !feedsDestroyedStream(run));
  if (runs.length > (plan.maxServerCalls ?? runs.length))
    history.violate('maxServerCalls', `${runs.length} handlers at ${name}`, call);
  const ofService = runs.filter((run) => run.call.kind !== 'all');
  if (call.kind === 'all' || typeof capacity !== 'number' || ofService.length <= capacity) return;
  // The call may have got its slot under the old capacity, and waited for its request or an interceptor since.
  if (resizedAt !== NEVER && (history.now < resizedAt + 1_000 || history.faults.length > 0)) return;
  const working = ofService.filter((run) => run.endedAt === NEVER);
  history.violate(
    working.length > capacity ? 'capacity' : 'capacityInFinally',
    `${ofService.length} handlers at ${name}`,
    call,
  );
}

/** The handler has returned a Node.js stream. The generator behind that is no handler, and outlives its `destroy()`. */
function feedsDestroyedStream({ process, call, abortedAt, endedAt }: Run): boolean {
  return process.plan.returnsNodeStream === true && call.kind === 'download' && Math.min(abortedAt, endedAt) !== NEVER;
}

/** Called every {@link SAMPLE_MS}. Also notes which workers are full, and which calls have no worker. */
export function checkWaiting(history: History): void {
  const open = history.openCalls;
  const ready = history.running.filter((process) => isAvailable(history, process));
  // A response that is not read yet may still hold its slot.
  const unread = open.flatMap(({ runs, broadcasts }) => (broadcasts ? runs : runs.slice(-2)));
  for (const process of ready) {
    const busy = new Set([...process.runs, ...unread.filter((run) => run.process === process)]);
    if (busy.size >= process.slots) process.busyAt = history.now;
  }
  for (const process of history.running) if (isPaused(history, process)) process.busyAt = history.now;
  const hasWorker = ready.some(({ plan }) => plan.tier === 'worker');
  for (const call of open) {
    const workers = ready.filter((process) => isCandidate(call, process));
    if (workers.length === 0 || (call.viaFront && !hasWorker)) call.withoutWorkerMs += SAMPLE_MS;
    if (mayBeHeld(call, open)) call.heldAt = history.now;
    if (call.broadcasts) checkBroadcastWaits(history, call, workers);
    else if (call.kind !== 'all') checkFreeWorkers(history, call, workers);
  }
}

function isAvailable({ now, faults }: History, { name, readyAt, spareUntil, readOnlyUntil }: Process): boolean {
  if (now < Math.max(readyAt, spareUntil, readOnlyUntil)) return false;
  return !faults.some((fault) => fault.process.name === name && now < fault.until + 10_000);
}

/** internals/routing.md: a worker that "asks for a pause" is treated as ejected for "up to 10 s". */
function isPaused({ now }: History, { readOnlyUntil }: Process): boolean {
  return readOnlyUntil > 0 && now < readOnlyUntil + 10_000;
}

/** pool.md: "A broadcast waits for a slot at a busy worker". Its outcomes may come last, so this judges only parts that cannot have failed. */
function checkBroadcastWaits(history: History, call: Call, workers: readonly Process[]): void {
  if (call.process.plan.maxWaitingCalls !== undefined || call.badItem || call.sourceFailsAfter !== undefined) return;
  if (dueAt(call) <= history.now) return;
  for (const worker of workers.filter(hasAlwaysServed))
    if (!call.runs.some(({ process }) => process === worker))
      checkFreeWorkers(history, { ...call, runs: [], nodeId: worker.name }, [worker]);
}

function checkFreeWorkers(history: History, call: Call, workers: readonly Process[]): void {
  const { now } = history;
  const isQueued = call.runs.length === 0 && history.faultsFor(call, call.at, now).length === 0;
  const waitsSince = isQueued ? (call.heldAt ?? call.at) : secondWorkerDueAt(history, call);
  if (waitsSince > now || call.runs.length > 1) return;
  // reference/shutdown.md: "a caller that is closing learns of new workers more slowly".
  const limitMs = call.process.closingAt === NEVER ? 2_500 : 10_000;
  const { ejectedWorkers } = call.process.pool!.workers.stats();
  for (const worker of workers) {
    // pool.md: a worker is ejected "if most calls of a method fail there".
    if (!hasAddress(call) && ejectedWorkers.includes(worker.name) && [...history.calls.values()].some(canFailAtWorker))
      worker.busyAt = now;
    if (now - Math.max(waitsSince, worker.readyAt, worker.spareUntil, worker.busyAt) <= limitMs) continue;
    // sharded-state.md: "If the owner is full or unreachable, a call waits", whichever other worker is free.
    if (!mayGoTo(call, worker, [now - limitMs, now])) continue;
    const text = `waits although ${worker.name} has been free for ${limitMs} ms; ejected: [${ejectedWorkers}]`;
    history.violate(isQueued ? 'idleSlot' : 'secondWorker', text, call);
  }
}
