import { Queue } from '../../../base/util/lists.ts';
import type { LoadReport } from './node-source.ts';
import type { LiveWorker } from './worker.ts';
import { type ServiceShare, WorkerLoad } from './worker-load.ts';

/** Represents a call that counts towards its worker's load until the token is released. */
export interface CallToken {
  /**
   * Records that the call has ended, successfully or not. Releasing a token again has no effect.
   */
  release(): void;
}

/**
 * Estimates the load of each worker. This process counts its own calls, and learns about the calls
 * of other clients from the workers' load reports.
 *
 * A director is a process that chooses workers for other programs and makes no calls itself.
 * Reports arrive only about once a second, so a director would keep choosing the same idle worker
 * until the next report. To prevent that, each choice that is not followed by a call (an
 * _assignment_) counts as a call for a while.
 *
 * Only the latest assignments count, and their number equals the total number of calls that the
 * workers report. If every call results from an assignment by this process, that matches the calls
 * in flight. If there are other callers too, assignments count for longer than their calls last,
 * which merely spreads the assignments more evenly.
 */
export class WorkerLoads {
  /**
   * The loads by node id. A node that is no longer a worker keeps its entry while it has calls from
   * this process, because it may become a worker again.
   */
  readonly #loads = new Map<string, WorkerLoad>();
  readonly #assignments = new Queue<WorkerLoad>();
  /**
   * The worker that was chosen last. The choice becomes an assignment when the next worker is
   * chosen, unless this process calls the worker first.
   */
  #lastChoice: WorkerLoad | undefined;
  #maxAssignments = 64;
  /** The node ids of the workers whose tag `capacity` is used up by calls from this process. */
  readonly full: Set<string> = new Set();
  /** Listeners that are called when a worker that was full has a free slot again. */
  readonly freeSlotListeners: Set<(nodeId: string) => void> = new Set();
  /** Whether a worker was chosen since the last `refresh`. */
  #isInUse = false;
  #usedAtMs = Number.NEGATIVE_INFINITY;

  /** Starts keeping the `callsInFlight` and `cost` of `worker` up to date. */
  attach(worker: LiveWorker, { isNewInstance }: { readonly isNewInstance: boolean }): void {
    const load = this.#loadOf(worker.nodeId);
    load.worker = worker;
    load.recordEpoch(worker.epoch);
    if (isNewInstance) load.forgetReport();
    load.update();
  }

  /** Stops updating a node that is no longer a worker. */
  detach(nodeId: string): void {
    const load = this.#loadOf(nodeId);
    load.worker = undefined;
    load.update();
    this.#dropIfUnused(load);
  }

  /**
   * Applies a worker's load report. This must take constant time, because every gossip datagram
   * contains a report.
   */
  report(report: Omit<LoadReport, 'atMs'> & { readonly atMs: number | undefined }): void {
    this.#loads.get(report.nodeId)?.report(report.load, report.atMs, report.serviceLoads);
  }

  /** Returns an object from which a worker's load can be read for each service. */
  of(nodeId: string): Pick<WorkerLoad, 'callsOf' | 'costOf'> | undefined {
    return this.#loads.get(nodeId);
  }

  /** Whether this process has calls in flight at a node. */
  hasOwnCalls(nodeId: string): boolean {
    return (this.#loads.get(nodeId)?.own ?? 0) > 0;
  }

  /**
   * Records that a worker was chosen. Call `acquire` next if this process makes the call itself.
   */
  recordChoice(nodeId: string): void {
    this.#isInUse = true;
    if (this.#lastChoice) this.#assignments.push(this.#lastChoice);
    this.#lastChoice = this.#loads.get(nodeId);
    this.#lastChoice?.addAssigned(1);
    this.#expireAssignments();
  }

  /**
   * Counts a call from this process until the returned token is released. If the node was the last
   * one chosen, the call replaces that choice, which then does not become an assignment. `service`
   * is the hash of the call's service name.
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
   * Reduces the weight of old reports, and drops old assignments. Call this about once a second.
   * Returns the ids of the workers that should report their load: all workers if any was chosen in
   * the last 10 s, and otherwise none.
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
      load = new WorkerLoad(nodeId, (isFull) => this.#recordFull(nodeId, isFull));
      this.#loads.set(nodeId, load);
    }
    return load;
  }

  #recordFull(nodeId: string, isFull: boolean): void {
    if (isFull) this.full.add(nodeId);
    else if (this.full.delete(nodeId)) for (const listener of this.freeSlotListeners) listener(nodeId);
  }

  readonly #dropIfUnused = (load: WorkerLoad): void => {
    if (!load.worker && load.own === 0) this.#loads.delete(load.nodeId);
  };
}

/**
 * The token of one call from this process. It is a class rather than an object literal to avoid
 * V8's pretenuring: see `ItemResult` in `rpc/streams/message-reader.ts`.
 */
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

  /** This is an arrow function because applications may pass `release` on as a callback. */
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
