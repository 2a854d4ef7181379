// What each caller knows of the workers over time, and what docs/internals/protocol.md derives from that. It shares no code with the pool.
import type { NodeInfo } from '../../../src/cluster.ts';
import type { History, Process } from './history.ts';

/** The workers that a caller knew from `at` until its next view, in ascending order of node id. */
export interface View {
  readonly at: number;
  readonly workers: readonly NodeInfo[];
  /** Equal for equal views, whoever has them. */
  readonly text: string;
}

/** Records every change of the process's view from now on. It keeps no `createPool` awake. */
export function followView(history: History, process: Process): void {
  const { source } = process.pool!.workers.registry;
  const note = (): void => void currentView(history, process);
  source.subscribe(note, { coalesceMs: 0 });
  source.onLocalChange?.(note);
  note();
}

/** Returns the present view, and records it if it is new. */
export function currentView(history: History, { pool, views }: Process): View {
  const workers = pool!.workers.registry.source
    .nodes()
    .filter((node) => node.tags.role === 'worker' && (isPresent(node) || node.isLocal))
    .sort((a, b) => (a.nodeId < b.nodeId ? -1 : 1));
  const text = workers
    .map(({ nodeId, state, services, tags }) => `${nodeId} ${state} [${services}] ${tags.notServing ?? ''}`)
    .join('; ');
  if (views.at(-1)?.text !== text) views.push({ at: history.now, workers, text });
  return views.at(-1)!;
}

/** The views that a process had at some moment between two times. */
export function viewsBetween({ views }: Process, from: number, to: number): View[] {
  return views.filter(({ at }, index) => at <= to && (views[index + 1]?.at ?? from) >= from);
}

/** The ids of the workers that list the service. A node that has left still counts itself. */
export function workersWith(view: View, service: string): string[] {
  return view.workers.filter(({ services }) => services?.includes(service)).map(({ nodeId }) => nodeId);
}

/** The ids of the workers that list the service and are ready for it. */
export function readyWorkersWith(view: View, service: string): string[] {
  const ready = view.workers.filter((node) => isPresent(node) && node.tags.notServing === undefined);
  return workersWith({ ...view, workers: ready }, service);
}

/** internals/protocol.md: "The worker with the highest score owns the key, and of equal ones that with the lowest node id". */
export function ownerIn(view: View, service: string, key: string): string | undefined {
  const score = (nodeId: string): number => mix(hash(key) ^ hash(nodeId));
  return readyWorkersWith(view, service).sort((a, b) => score(b) - score(a))[0];
}

function isPresent({ state }: NodeInfo): boolean {
  return state === 'alive' || state === 'suspect';
}

function hash(text: string): number {
  let h = 0x811c9dc5;
  for (let index = 0; index < text.length; index++) h = Math.imul(h ^ text.charCodeAt(index), 0x01000193);
  h = mix(h);
  return h ^ (h >>> 16);
}

function mix(h: number): number {
  const half = Math.imul(h ^ (h >>> 16), 0x85ebca6b);
  return Math.imul(half ^ (half >>> 13), 0xc2b2ae35) >>> 0;
}
