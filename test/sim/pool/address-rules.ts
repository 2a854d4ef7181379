// The rules for where a call may go: only to its service, and to its owner, its node, or every worker.

import type { Interceptor } from '../../../src/index.ts';
import { Attempt } from '../../../src/pool/attempts/attempt.ts';
import type { Call, History, Process, Run } from './history.ts';
import { KEYS, SERVICES, serviceOf } from './plan.ts';
import { currentView, ownerIn, viewsBetween, workersWith } from './views.ts';

/** A call on its way to a worker. */
interface Delivery {
  readonly caller: Process;
  readonly service: string;
  readonly worker: string;
  /** The caller chose the worker between these times. */
  readonly chosen: readonly [from: number, to: number];
  readonly nodeId: string | undefined;
  readonly ownerOf: string | undefined;
}

/** Judges each attempt of a caller as it is sent, so also those that no handler sees. */
export function watchAttempts(history: History, caller: Process): Interceptor {
  return (next) => (call) => {
    const { handle, nodeId, affinity } = call.options ?? {};
    if (handle instanceof Attempt) {
      const at = history.fromClock(handle.startedAt);
      const service = call.method.name.split('.')[0]!;
      const ownerOf = typeof affinity === 'object' && 'ownerOf' in affinity ? affinity.ownerOf : undefined;
      checkDelivery(history, { caller, service, worker: handle.worker.nodeId, chosen: [at, at], nodeId, ownerOf });
    }
    return next(call);
  };
}

/** Called when a handler begins. */
export function checkAddress(history: History, { call, process }: Run): void {
  const { process: caller, nodeId, ownerOf } = call;
  if (nodeId === undefined && ownerOf === undefined) return;
  checkDelivery(history, {
    caller,
    service: serviceOf(call),
    worker: process.name,
    chosen: [call.at, history.now],
    nodeId,
    ownerOf,
  });
}

function checkDelivery(history: History, { caller, service, worker, chosen, nodeId, ownerOf }: Delivery): void {
  // The pool hears of a change first, and sends its waiting calls at once.
  currentView(history, caller);
  const views = viewsBetween(caller, ...chosen);
  const text = `${caller.name} sent a call of ${service} to ${worker}`;
  // internals/routing.md: "A worker that has no service yet is tried for any call."
  const lacks = (services: readonly string[] = []): boolean => services.length > 0 && !services.includes(service);
  const known = views.flatMap(({ workers }) => workers).filter((node) => node.nodeId === worker);
  if (known.length > 0 && known.every(({ services }) => lacks(services)))
    history.violate('lacksService', `${text}, which has only ${known[0]!.services}`);
  // pool.md: "A call with an address is retried only at its worker, and is never hedged."
  if (nodeId !== undefined && nodeId !== worker) history.violate('address', `${text}, although it names ${nodeId}`);
  if (ownerOf === undefined) return;
  // sharded-state.md: "callers briefly disagree about who owns a key". So only the caller's own view counts.
  const owners = views.map((view) => ownerIn(view, service, ownerOf));
  if (!owners.includes(worker))
    history.violate('address', `${text}, although the owner of ${ownerOf} was ${[...new Set(owners)]}`);
}

/** Keeps `toldOwners` up to date, as a program does that drops the keys that it has lost. */
export function followOwners({ pool, toldOwners }: Process): void {
  for (const service of KEYED_SERVICES)
    pool!.workers.onOwnersChange(service, (ownerOf) =>
      toldOwners.set(service, String(KEYS.map((key) => ownerOf(key)?.nodeId))),
    );
}

/** Called at every sample. Compares the owners that each caller names with those that any caller has named for the same view. */
export async function checkOwners(history: History): Promise<void> {
  for (const process of history.running.filter(({ isFrozen, plan }) => !isFrozen && plan.tier !== 'seed')) {
    const { text, workers } = currentView(history, process);
    // A `createPool` that sleeps knows no worker.
    if (process.node === undefined && workers.length === 0) continue;
    for (const service of KEYED_SERVICES) {
      const question = `${service} among ${text}`;
      for (const owners of await namedOwners(process, service)) {
        const first = history.ownersByView.get(question) ?? { name: process.name, owners };
        history.ownersByView.set(question, first);
        if (first.owners !== owners)
          history.violate(
            'oneOwner',
            `${first.name} names ${first.owners} and ${process.name} ${owners} for ${question}`,
          );
      }
    }
  }
}

/** The owners of all keys as the process was last told, and as it responds now. Asking a `createPool` would keep it awake. */
async function namedOwners({ node, toldOwners }: Process, service: string): Promise<string[]> {
  const told = toldOwners.get(service);
  const asked = node && (await Promise.all(KEYS.map((key) => node.workers.ownerOf(service, key))));
  return [told, asked && String(asked.map((owner) => owner?.nodeId))].filter((owners) => owners !== undefined);
}

const KEYED_SERVICES = ['Work', 'Mail'];

/** Called for a broadcast that has ended. Its outcomes must be those of the workers in one view, from before its first handler began. */
export function checkOutcomes(history: History, call: Call): void {
  if (call.parts === undefined || !call.isComplete) return;
  const names = call.parts.map(({ nodeId }) => nodeId).sort();
  const views = viewsBetween(call.process, call.at, call.runs[0]?.startedAt ?? call.endedAt);
  if (!views.some((view) => String(workersWith(view, serviceOf(call))) === String(names)))
    history.violate('broadcast', `has outcomes of [${names}], and its caller saw ${views.at(-1)?.text}`, call);
  const ranAt = call.runs.map(({ process }) => process.name);
  for (const name of ranAt)
    if (!names.includes(name)) history.violate('broadcast', `ran at ${name} without an outcome`, call);
  for (const { nodeId, error } of call.parts)
    if (error === undefined && !ranAt.includes(nodeId))
      history.violate('broadcast', `succeeded at ${nodeId} without running there`, call);
}

/** Whether the call may go to this worker, and could do so all the time between `from` and `to`. */
export function mayGoTo(call: Call, worker: Process, [from, to]: readonly [number, number]): boolean {
  const { ownerOf, process } = call;
  if (ownerOf === undefined) return isCandidate(call, worker);
  return viewsBetween(process, from, to).every((view) => ownerIn(view, serviceOf(call), ownerOf) === worker.name);
}

/** Whether the worker counts for the call's first hop. pool.md: "reaches the calling node only with `includeLocal: true`", unless the call has an address. */
export function isCandidate(call: Call, { name, plan }: Process): boolean {
  if (SERVICES[plan.tier] !== serviceOf(call)) return false;
  if (call.nodeId !== undefined) return name === call.nodeId;
  return name !== call.process.name || Boolean(plan.includeLocal || call.ownerOf || call.broadcasts);
}
