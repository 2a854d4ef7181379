import { Queue } from '../../../base/util/lists.ts';
import type { LoadReport } from './node-source.ts';
import type { LiveWorker } from './worker.ts';
import { type ServiceShare, WorkerLoad } from './worker-load.ts';

/** A call that counts on its worker until it is released. */
export interface CallToken {
  /** The call has ended, successfully or not. Only the first call has an effect. */
  release(): void;
}

/**
 * How loaded each worker is, as far as this process knows. It counts its own calls, and learns
 * about those of other clients from the reports of the workers.
 *
 * A director chooses workers for other programs and makes no calls itself. Reports come about once
 * a second, and until the next one it would choose the same idle worker again and again. So each
 * choice without a call, an _assignment_, counts as a call for a while.
 *
 * Only the latest assignments count: as many as the workers report calls, all together. If every
 * call follows from an assignment made here, that is how many calls are in flight. If there are
 * other callers too, assignments count for longer than their calls last, which only spreads them
 * more evenly.
 */
export class WorkerLoads {
  /**
   * By node id. A node that is no longer a worker is kept while it has calls from here, because it
   * may become a worker again.
   */
  readonly #loads = new Map<string, WorkerLoad>();
  readonly #assignments = new Queue<WorkerLoad>();
  /**
   * The latest choice. It becomes an assignment with the next choice, unless a call from here
   * follows first.
   */
  #lastChoice: WorkerLoad | undefined;
  #maxAssignments = 64;
  /** The node ids of the workers whose tag `capacity` is used up by calls from this process. */
  readonly full: Set<string> = new Set();
  /** Called when a worker that was full has a free slot again. */
  readonly roomListeners: Set<(nodeId: string) => void> = new Set();
  /** Whether a worker was chosen since the last `refresh`. */
  #isInUse = false;
  #usedAtMs = Number.NEGATIVE_INFINITY;

  /** From now on, keeps the load of `worker` up to date. */
  attach(worker: LiveWorker, { isNewLife }: { readonly isNewLife: boolean }): void {
    const load = this.#loadOf(worker.nodeId);
    load.worker = worker;
    load.noteEpoch(worker.epoch);
    if (isNewLife) load.forgetReport();
    load.update();
  }

  /** The node is no longer a worker. */
  detach(nodeId: string): void {
    const load = this.#loadOf(nodeId);
    load.worker = undefined;
    load.update();
    this.#dropIfUnused(load);
  }

  /** A worker reported its load. Takes constant time, because every datagram has a report. */
  report(report: Omit<LoadReport, 'atMs'> & { readonly atMs: number | undefined }): void {
    this.#loads.get(report.nodeId)?.report(report.load, report.atMs, report.serviceLoads);
  }

  /** The load of a worker, by service. */
  of(nodeId: string): Pick<WorkerLoad, 'callsOf' | 'costOf'> | undefined {
    return this.#loads.get(nodeId);
  }

  /** Whether calls from here are in flight at a node. */
  hasOwnCalls(nodeId: string): boolean {
    return (this.#loads.get(nodeId)?.own ?? 0) > 0;
  }

  /** A worker was chosen. Call `acquire` next if this process makes the call itself. */
  noteChoice(nodeId: string): void {
    this.#isInUse = true;
    if (this.#lastChoice) this.#assignments.push(this.#lastChoice);
    this.#lastChoice = this.#loads.get(nodeId);
    this.#lastChoice?.addAssigned(1);
    this.#expireAssignments();
  }

  /**
   * A call from here begins. If its node was chosen just before, that choice is not an assignment.
   * `service` is the hash of its service.
   */
  acquire(nodeId: string, service?: number): CallToken {
    const load =
      this.#lastChoice?.nodeId === nodeId && this.#lastChoice.worker ? this.#lastChoice : this.#loadOf(nodeId);
    if (load === this.#lastChoice) {
      this.#lastChoice = undefined;
      load.assigned--;
    }
    const share = load.shareOf(service);
    load.addOwn(1, share);
    return new OwnCall(load, share, this.#dropIfUnused);
  }

  /**
   * To be called about once a second: reduces the weight of old reports, and forgets old
   * assignments. Returns the workers that should report their load: all of them if a worker was
   * chosen lately, otherwise none.
   */
  refresh(now: number): readonly string[] {
    if (this.#isInUse) this.#usedAtMs = now;
    this.#isInUse = false;
    if (now - this.#usedAtMs > IN_USE_MS) return [];
    const loads = [...this.#loads.values()].filter(({ worker }) => worker);
    const sum = (key: 'reported' | 'unexplained'): number => loads.reduce((total, load) => total + load[key], 0);
    this.#maxAssignments = Math.min(Math.max(loads.length, sum('reported')), MAX_ASSIGNMENTS);
    this.#expireAssignments();
    const average = sum('unexplained') / loads.length;
    for (const load of loads) load.age(now, average);
    return loads.flatMap(({ worker }) => worker?.nodeId ?? []);
  }

  #expireAssignments(): void {
    while (this.#assignments.length > this.#maxAssignments) this.#assignments.shift()?.addAssigned(-1);
  }

  #loadOf(nodeId: string): WorkerLoad {
    let load = this.#loads.get(nodeId);
    if (!load) {
      load = new WorkerLoad(nodeId, (isFull) => this.#noteFull(nodeId, isFull));
      this.#loads.set(nodeId, load);
    }
    return load;
  }

  #noteFull(nodeId: string, isFull: boolean): void {
    if (isFull) this.full.add(nodeId);
    else if (this.full.delete(nodeId)) for (const listener of this.roomListeners) listener(nodeId);
  }

  readonly #dropIfUnused = (load: WorkerLoad): void => {
    if (!load.worker && load.own === 0) this.#loads.delete(load.nodeId);
  };
}

/** A class for the reason given at `ItemResult`. */
class OwnCall implements CallToken {
  readonly #restarts: number;
  readonly #share: ServiceShare;
  readonly #onReleased: (load: WorkerLoad) => void;
  #load: WorkerLoad | undefined;

  constructor(load: WorkerLoad, share: ServiceShare, onReleased: (load: WorkerLoad) => void) {
    this.#restarts = load.restarts;
    this.#share = share;
    this.#onReleased = onReleased;
    this.#load = load;
  }

  /** Applications may pass it on as a callback. */
  readonly release = (): void => {
    const load = this.#load;
    if (load === undefined) return;
    this.#load = undefined;
    if (load.restarts !== this.#restarts) load.ownBeforeRestart--;
    load.addOwn(-1, this.#share);
    this.#onReleased(load);
  };
}

/** Loads are kept fresh for this long after the last choice of a worker. */
const IN_USE_MS = 10_000;
const MAX_ASSIGNMENTS = 10_000;
