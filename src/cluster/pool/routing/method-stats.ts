import { keepRecent } from '../../../base/util/lists.ts';
import { CallTimes } from './call-times.ts';
import type { WorkerGroup } from './candidates.ts';
import { ErrorRates } from './error-rates.ts';
import { type FailedCall, listSets, type NodeIds, type WorkerHealth } from './worker-health.ts';

/**
 * What a client's calls have shown about one method: how long it usually takes, which workers do
 * not have it, and which to avoid.
 *
 * A worker can be in trouble with one method and do the others well. So each method has its own
 * {@link WorkerHealth}, and all methods share another one, for workers that fail whatever they are
 * asked.
 */
export class MethodStats {
  readonly errorRates: ErrorRates = new ErrorRates();
  /** The workers that have answered a request which another one could not read. */
  readonly newerWorkers: Set<string> = new Set();
  readonly #shared: SharedHealth;
  readonly #health: WorkerHealth;
  /**
   * Until when workers get no calls of this method, by node id. During an upgrade, some of them do
   * not have it yet.
   */
  readonly #missingUntil = new Map<string, number>();
  /** Workers that did not have it when they were last asked. */
  readonly #lacking = new Set<string>();
  readonly #peers = new WeakMap<WorkerGroup, NodeIds>();
  readonly #times = new WeakMap<WorkerGroup, CallTimes>();
  /** Workers whose last call was overdue, but answered. */
  readonly #slow = new Set<string>();
  #wasTaken = false;
  #hasOtherDefinition = false;
  #askAgainAt = 0;
  /** Since when the calls with an affinity key have failed. */
  readonly #failingKeys = new Map<string, number>();
  /** When a call last succeeded at a worker, by node id. */
  readonly #succeededAt = new Map<string, number>();

  constructor(shared: SharedHealth, health: WorkerHealth) {
    this.#shared = shared;
    this.#health = health;
  }

  /** The workers that should get calls of this method only if no other can take them. */
  avoided(now: number): readonly NodeIds[] {
    return listSets(this.#shared.health.avoided(now), this.#health.avoided(now));
  }

  /**
   * The workers that are avoided only because they have asked for a pause that is over by `until`.
   */
  paused(now: number, until: number): readonly string[] {
    return this.#health.paused(now, until).filter((nodeId) => !this.isDistrusted(nodeId, now));
  }

  /** As {@link WorkerHealth.failing}. */
  failing(now: number, excusesLate: boolean): readonly NodeIds[] {
    return [this.#shared.health.failing(now, excusesLate), this.#health.failing(now, excusesLate)];
  }

  isAvoided(nodeId: string, now: number): boolean {
    const avoided = this.avoided(now);
    return avoided.length > 0 && avoided.some((nodeIds) => nodeIds.has(nodeId));
  }

  /** As {@link WorkerHealth.isDistrusted}. */
  isDistrusted(nodeId: string, now: number): boolean {
    return this.#health.isDistrusted(nodeId, now) || this.#shared.health.isDistrusted(nodeId, now);
  }

  /** Those of them that are avoided because of this method. */
  avoidedHere(now: number): ReadonlySet<string> {
    return this.#health.avoided(now);
  }

  /** As {@link WorkerHealth.inTrouble}. */
  inTrouble(now: number): readonly string[] {
    return [...this.#shared.health.inTrouble(now), ...this.#health.inTrouble(now)];
  }

  /** Whether some worker lacks this method or is avoided because of it. */
  hasOwnTrouble(now: number): boolean {
    return this.missing(now).size > 0 || this.avoidedHere(now).size > 0;
  }

  /**
   * A call goes to the worker. One that lacked the method gets no others until it has taken this
   * one.
   */
  begin(nodeId: string, now: number): void {
    if (this.#lacking.size > 0 && this.#lacking.has(nodeId)) this.#missingUntil.set(nodeId, now + MISSING_MS);
    this.#shared.health.begin(nodeId, now);
    this.#health.begin(nodeId, now);
  }

  /** As {@link WorkerHealth.streamed}. */
  streamed(nodeId: string, startedAt: number, now: number): void {
    this.#shared.health.streamed(nodeId, startedAt, now);
    this.#health.streamed(nodeId, startedAt, now);
  }

  /** As {@link WorkerHealth.succeeded}. */
  succeeded(nodeId: string, startedAt: number, now: number): void {
    this.#shared.health.succeeded(nodeId, startedAt, now);
    this.#health.succeeded(nodeId, startedAt, now);
  }

  /** As {@link WorkerHealth.cleared}. */
  cleared(nodeId: string, now: number): void {
    this.#shared.health.cleared(nodeId, now);
    this.#health.cleared(nodeId, now);
  }

  get hasFailingKeys(): boolean {
    return this.#failingKeys.size > 0;
  }

  /**
   * A call succeeded at a worker; `key` is that of its affinity. Only needed while it
   * {@link hasFailingKeys}.
   */
  noteWorking(nodeId: string, key: string | undefined, now: number): void {
    if (key !== undefined) this.#failingKeys.delete(key);
    this.#succeededAt.set(nodeId, now);
  }

  /**
   * A call with an affinity key failed. Returns whether the key is to blame: it failed before, and
   * the worker has served others since. It would otherwise get one worker after another avoided.
   */
  blameKey(nodeId: string, key: string, now: number): boolean {
    const since = this.#failingKeys.get(key) ?? now;
    keepRecent(this.#failingKeys, { key, value: since, limit: MAX_FAILING_KEYS });
    return (this.#succeededAt.get(nodeId) ?? since) > since;
  }

  /** As {@link WorkerHealth.failed}. */
  failed(nodeId: string, call: FailedCall, now: number): void {
    const { health, failedLast } = this.#shared;
    if (this.#lacking.delete(nodeId)) this.#missingUntil.delete(nodeId);
    this.#health.failed(nodeId, call, now);
    // A method that fails time and again says nothing about the others.
    if (failedLast.get(nodeId) === this) return health.dropped(nodeId, now);
    failedLast.set(nodeId, this);
    health.failed(nodeId, call, now);
  }

  /** As {@link WorkerHealth.timedOut}. */
  timedOut(now: number): void {
    this.#shared.health.timedOut(now);
    this.#health.timedOut(now);
  }

  /** As {@link WorkerHealth.dropped}. */
  dropped(nodeId: string, now: number): void {
    this.#shared.health.dropped(nodeId, now);
    this.#health.dropped(nodeId, now);
  }

  /** The worker takes no calls of this method for a while. */
  refused(nodeId: string, until: number): void {
    this.#health.refused(nodeId, until);
  }

  /** The worker is gone, has restarted or recovered. */
  forget(nodeId: string): void {
    this.#health.forget(nodeId);
    this.errorRates.forget(nodeId);
    this.newerWorkers.delete(nodeId);
    this.#slow.delete(nodeId);
    this.#succeededAt.delete(nodeId);
    this.forgetMissing(nodeId);
  }

  /** The worker may have got the method. */
  forgetMissing(nodeId: string): void {
    this.#lacking.delete(nodeId);
    this.#missingUntil.delete(nodeId);
  }

  /** Those of a group that have the method, as far as known. Stays up to date. */
  peersIn(group: WorkerGroup): NodeIds {
    const lacking = this.#lacking;
    const peers = this.#peers.get(group) ?? {
      get size() {
        return group.nodeIds.size - [...lacking].filter((nodeId) => group.nodeIds.has(nodeId)).length;
      },
      has: (nodeId) => group.nodeIds.has(nodeId) && !lacking.has(nodeId),
    };
    this.#peers.set(group, peers);
    return peers;
  }

  /** A worker said that it does not have the method, or has another definition of it. */
  noteMissing(nodeId: string, now: number, hasOtherDefinition = false): void {
    this.#hasOtherDefinition = hasOtherDefinition;
    this.#missingUntil.set(nodeId, now + MISSING_MS);
    this.#lacking.add(nodeId);
  }

  /** A worker has taken a call, so it has the method. */
  noteTaken(nodeId: string): void {
    this.#wasTaken = true;
    if (this.#lacking.size > 0 && this.#lacking.delete(nodeId)) this.#missingUntil.delete(nodeId);
  }

  /**
   * Whether a call may go to a worker that lacked the method. While one {@link mayCome}, the other
   * calls wait for the outcome.
   */
  tryAskingAgain(now: number): boolean {
    if (this.mayCome && now < this.#askAgainAt) return false;
    this.#askAgainAt = now + ASK_AGAIN_MS;
    return true;
  }

  /**
   * Whether calls wait when no worker has the method. They do, unless the workers have another
   * definition of it.
   */
  get mayCome(): boolean {
    return !this.#hasOtherDefinition;
  }

  /** Whether any worker has ever taken a call. */
  get wasTaken(): boolean {
    return this.#wasTaken;
  }

  /** Like {@link missing}, with those that are due to be asked again. */
  get lacking(): NodeIds {
    return this.#lacking;
  }

  /** The workers that do not have the method, as far as known. */
  missing(now: number): NodeIds {
    if (this.#missingUntil.size === 0) return this.#missingUntil;
    for (const [nodeId, until] of this.#missingUntil) if (until <= now) this.#missingUntil.delete(nodeId);
    return this.#missingUntil;
  }

  /**
   * How long calls take at these workers. One method can stand for a large model at some, and for a
   * small one at others.
   */
  timesIn(group: WorkerGroup): CallTimes {
    let times = this.#times.get(group);
    if (times === undefined) {
      times = new CallTimes();
      this.#times.set(group, times);
    }
    return times;
  }

  /** A call has ended at a worker: with an overdue response, or otherwise. */
  noteSlow(nodeId: string, isSlow: boolean): void {
    if (isSlow) this.#slow.add(nodeId);
    else if (this.#slow.size > 0) this.#slow.delete(nodeId);
  }

  /** Workers that work, but take far longer than the others. */
  get slow(): NodeIds {
    return this.#slow;
  }
}

/** The histories of all methods that a client calls. */
export class MethodStatsTable {
  /** By fingerprint and name: a worker may have only one of two definitions. */
  readonly #byMethod = new Map<string, Map<string, MethodStats>>();
  readonly #histories: MethodStats[] = [];
  readonly #shared: SharedHealth;
  readonly #createHealth: () => WorkerHealth;

  /** `createHealth` is called for each method; `shared` is what all know together. */
  constructor(createHealth: () => WorkerHealth, shared: WorkerHealth = createHealth()) {
    this.#createHealth = createHealth;
    this.#shared = { health: shared, failedLast: new Map() };
  }

  of({ name, fingerprint = '' }: { readonly name: string; readonly fingerprint?: string }): MethodStats {
    let history = this.#byMethod.get(fingerprint)?.get(name);
    if (history === undefined) {
      history = new MethodStats(this.#shared, this.#createHealth());
      this.#byMethod.set(fingerprint, (this.#byMethod.get(fingerprint) ?? new Map()).set(name, history));
      this.#histories.push(history);
    }
    return history;
  }

  /** The workers that operators see as avoided, for each method that has some. */
  inTrouble(now: number): readonly { readonly method: string; readonly avoided: readonly string[] }[] {
    return [...this.#byMethod.values()]
      .flatMap((byName) => [...byName].map(([method, history]) => ({ method, avoided: history.inTrouble(now) })))
      .filter(({ avoided }) => avoided.length > 0);
  }

  /** The workers that are avoided with any method, by node id. */
  avoided(now: number): readonly string[] {
    const sets = [this.#shared.health.avoided(now), ...this.#histories.map((history) => history.avoidedHere(now))];
    return [...new Set(sets.flatMap((nodeIds) => [...nodeIds]))];
  }

  /** The worker is gone, has restarted or recovered: its failures no longer count. */
  forget(nodeId: string): void {
    this.#shared.health.forget(nodeId);
    this.#shared.failedLast.delete(nodeId);
    for (const history of this.#histories) history.forget(nodeId);
  }

  /** The worker has announced another service, so it may have methods that it lacked. */
  forgetMissing(nodeId: string): void {
    for (const history of this.#histories) history.forgetMissing(nodeId);
  }
}

/** What the methods know together. */
interface SharedHealth {
  readonly health: WorkerHealth;
  /** Which method failed last at a worker, by node id. */
  readonly failedLast: Map<string, MethodStats>;
}

const MAX_FAILING_KEYS = 256;
const MISSING_MS = 5_000;
const ASK_AGAIN_MS = 250;
