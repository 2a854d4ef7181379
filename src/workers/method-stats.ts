import { keepRecent } from '../util/lists.ts';
import type { WorkerGroup } from './candidates.ts';
import { ErrorRates } from './error-rates.ts';
import type { FailedCall, NodeIds, WorkerHealth } from './worker-health.ts';

/**
 * What a client's calls have shown about one method: how long it usually takes, which workers do not have it, and which to avoid.
 *
 * A worker can be in trouble with one method and do the others well. So each method has its own {@link WorkerHealth}, and all methods share
 * another one, for workers that fail whatever they are asked.
 */
export class MethodStats {
  readonly errorRates: ErrorRates = new ErrorRates();
  readonly #shared: SharedHealth;
  readonly #health: WorkerHealth;
  /** Until when workers get no calls of this method, by node id. During an upgrade, some of them do not have it yet. */
  readonly #missingUntil = new Map<string, number>();
  /** Workers that did not have it when they were last asked. */
  readonly #lacking = new Set<string>();
  readonly #peers = new WeakMap<WorkerGroup, NodeIds>();
  #wasTaken = false;
  #hasOtherDefinition = false;
  #askAgainAt = 0;
  readonly #usualMs = new Quantile(0.75);
  readonly #lateMs = new Quantile(0.95);
  readonly #neededMs = new Quantile(0.95);
  readonly #streamMs = new Quantile(0.95);
  readonly #longest = new LongestTimes();
  /** How many overdue calls are excused at a worker, by node id. */
  readonly #excuses = new Map<string, number>();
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
    return [this.#shared.health.avoided(now), this.#health.avoided(now)];
  }

  isAvoided(nodeId: string, now: number): boolean {
    return this.#health.avoided(now).has(nodeId) || this.#shared.health.avoided(now).has(nodeId);
  }

  /** As {@link WorkerHealth.isDistrusted}. */
  isDistrusted(nodeId: string, now: number): boolean {
    return this.#health.isDistrusted(nodeId, now) || this.#shared.health.isDistrusted(nodeId, now);
  }

  /** Those of them that are avoided because of this method. */
  avoidedHere(now: number): ReadonlySet<string> {
    return this.#health.avoided(now);
  }

  /** Whether some worker lacks this method or is avoided because of it. */
  hasOwnTrouble(now: number): boolean {
    return this.missing(now).size > 0 || this.avoidedHere(now).size > 0;
  }

  /** A call goes to the worker. One that lacked the method gets no others until it has taken this one. */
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

  get hasFailingKeys(): boolean {
    return this.#failingKeys.size > 0;
  }

  /** A call succeeded at a worker; `key` is that of its affinity. Only needed while it {@link hasFailingKeys}. */
  noteWorking(nodeId: string, key: string | undefined, now: number): void {
    if (key !== undefined) this.#failingKeys.delete(key);
    this.#succeededAt.set(nodeId, now);
  }

  /**
   * A call with an affinity key failed. Returns whether the key is to blame: it failed before, and the worker has served others since. It
   * would otherwise get one worker after another avoided.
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
    this.#excuses.delete(nodeId);
    this.#succeededAt.delete(nodeId);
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

  /** Whether a call may go to a worker that lacked the method. While one {@link mayReturn}, the other calls wait for the outcome. */
  tryAskingAgain(now: number): boolean {
    if (this.mayReturn && now < this.#askAgainAt) return false;
    this.#askAgainAt = now + ASK_AGAIN_MS;
    return true;
  }

  /** Whether calls should wait when no worker has the method: one had it before, and may be restarting. */
  get mayReturn(): boolean {
    return this.#wasTaken && !this.#hasOtherDefinition;
  }

  /** Like {@link missing}, with those that are due to be asked again. */
  get lacking(): NodeIds {
    return this.#lacking;
  }

  /** The workers that do not have the method, as far as known. */
  missing(now: number): NodeIds {
    for (const [nodeId, until] of this.#missingUntil) if (until <= now) this.#missingUntil.delete(nodeId);
    return this.#missingUntil;
  }

  /** A call was answered after `ms` milliseconds. */
  noteAnswer(ms: number): void {
    this.#usualMs.note(ms);
    this.#lateMs.note(ms);
  }

  /** A call with a timeout succeeded or timed out after `ms` milliseconds. One that had little time tells nothing by timing out. */
  noteEnd(ms: number, hasTimedOut: boolean): void {
    if (!hasTimedOut || ms > this.neededMs) this.#neededMs.note(ms);
  }

  /** A stream ended well. After the first item, its reader waited for `ms` milliseconds in all. */
  noteStream(ms: number): void {
    this.#streamMs.note(ms);
  }

  /** How long the readers of 19 of 20 streams wait at most. Little while too few were seen, because readers may leave all streams early. */
  get streamMs(): number {
    const { value } = this.#streamMs;
    return Math.max(Number.isFinite(value) ? value : 0, MIN_OVERDUE_MS);
  }

  /** How many milliseconds are enough for 19 of 20 calls with a timeout, up to the end of a stream. 0 before the first. */
  get neededMs(): number {
    return this.#neededMs.guess;
  }

  /**
   * A worker that has `inFlight` calls answered one after `ms` milliseconds. A response in time excuses one overdue call. A worker can save
   * a few excuses, and one for each call in flight: of calls that begin together, the short ones end first, and then all long ones are
   * overdue in a row.
   */
  noteWorkerAnswer(nodeId: string, ms: number, inFlight: number): void {
    this.#longest.note(nodeId, ms);
    this.noteTaken(nodeId);
    const excuses = this.#excuses.get(nodeId) ?? SAVED_EXCUSES;
    if (ms < this.overdueMs) this.#excuses.set(nodeId, Math.min(excuses + 1, SAVED_EXCUSES + inFlight));
  }

  /** Uses up one excuse of a worker for an overdue call. False if it has none left: then most of its calls are overdue. */
  tryExcuse(nodeId: string): boolean {
    const excuses = this.#excuses.get(nodeId) ?? SAVED_EXCUSES;
    if (excuses > 0) this.#excuses.set(nodeId, excuses - 1);
    return excuses > 0;
  }

  /** After how many milliseconds a call at a worker has taken far longer than any that the others answered lately. Nothing excuses that. */
  hangingMs(nodeId: string): number {
    return HANGING_FACTOR * this.#longest.msWithout(nodeId);
  }

  /** After how many milliseconds a call is late: 19 of 20 take less. Infinity while too few were seen. */
  get lateMs(): number {
    return Math.max(this.#lateMs.value, MIN_LATE_MS);
  }

  /**
   * After how many milliseconds something may be wrong. Infinity while too few calls were seen. It does not follow the slowest calls: a
   * quarter of the workers can hang without moving it much.
   */
  get overdueMs(): number {
    return Math.max(OVERDUE_FACTOR * this.#usualMs.value, MIN_OVERDUE_MS);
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
}

/** What the methods know together. */
interface SharedHealth {
  readonly health: WorkerHealth;
  /** Which method failed last at a worker, by node id. */
  readonly failedLast: Map<string, MethodStats>;
}

/** Follows the value that a share of all samples is below. */
class Quantile {
  readonly #share: number;
  #value = 0;
  #samples = 0;

  constructor(share: number) {
    this.#share = share;
  }

  /** Infinity while there are too few samples. */
  get value(): number {
    return this.#samples < MIN_SAMPLES ? Number.POSITIVE_INFINITY : this.#value;
  }

  /** From however few samples. */
  get guess(): number {
    return this.#value;
  }

  note(sample: number): void {
    this.#samples++;
    if (this.#samples === 1) this.#value = sample;
    // Samples above move it further than those below, so it settles where the share is right. The first samples move it most.
    const step = Math.max(1 / this.#samples, MIN_STEP) * Math.max(this.#value, MIN_MS);
    this.#value += sample > this.#value ? this.#share * step : (this.#share - 1) * step;
  }
}

/** Follows the longest time that a response took, and the longest at any other worker. Both shrink with each response. */
class LongestTimes {
  #nodeId = '';
  #ms = 0;
  #elsewhereMs = 0;

  /** A slow worker must not set the measure for itself. */
  msWithout(nodeId: string): number {
    return nodeId === this.#nodeId ? this.#elsewhereMs : this.#ms;
  }

  note(nodeId: string, ms: number): void {
    this.#ms *= LONGEST_KEPT;
    this.#elsewhereMs *= LONGEST_KEPT;
    if (nodeId !== this.#nodeId) this.#elsewhereMs = Math.max(this.#elsewhereMs, Math.min(ms, this.#ms));
    if (ms <= this.#ms) return;
    this.#nodeId = nodeId;
    this.#ms = ms;
  }
}

const MAX_FAILING_KEYS = 256;
const MISSING_MS = 5_000;
const ASK_AGAIN_MS = 250;
const MIN_STEP = 0.05;
const MIN_MS = 0.1;
const MIN_SAMPLES = 20;
const MIN_LATE_MS = 5;
const OVERDUE_FACTOR = 4;
const HANGING_FACTOR = 2;
/** The longest time is halved by about 1,400 responses. */
const LONGEST_KEPT = 0.9995;
const SAVED_EXCUSES = 10;
/** Less than this can also be a garbage collection or a lost packet. */
const MIN_OVERDUE_MS = 100;
