/**
 * Knows which workers to avoid, from the outcomes of calls, long before the cluster notices that
 * something is wrong.
 *
 * | state | gets calls | until |
 * |---|---|---|
 * | trusted | its share | most of its calls fail: ejected |
 * | ejected | none | 250 ms have passed: on trial |
 * | on trial | one at a time | one succeeds: trusted; one fails: ejected again, for twice as long, up to 60 s |
 *
 * The first ejection is short, because the others may not cope with all calls: they would be
 * ejected in turn, and so on without end.
 *
 * A call may take long, and a stream may never end. So the next call may follow after a first item,
 * or after 30 s without an answer; and all may, once a trial has lasted four times as long as the
 * last call that ended with an error. The worker stays on trial, because the call can still fail.
 * It is trusted a minute after that item.
 *
 * When most workers fail, the cause is elsewhere, and avoiding some of them would only overload the
 * rest. So none is avoided for failing then. Only workers that could have taken the failed call
 * count for that: its peers. A worker that is read-only is avoided for as long as it asks.
 *
 * Times are monotonic milliseconds.
 */
export class WorkerHealth {
  /** Only workers with something against them. */
  readonly #records = new Map<string, HealthRecord>();
  /** The peers of a call whose own are not known. */
  readonly #allWorkers: NodeIds;
  readonly #ejects: boolean;
  #avoided: ReadonlySet<string> = NO_WORKERS;
  /** When the set of avoided workers changes next. */
  #changesAt = Number.POSITIVE_INFINITY;
  /** Which share of the latest calls timed out, at any worker. */
  #timeoutShare = 0;
  /** When an ejected worker was last trusted again. */
  #returnedAt = Number.NEGATIVE_INFINITY;

  constructor(workerCount: () => number, { ejects = true }: { readonly ejects?: boolean } = {}) {
    this.#allWorkers = {
      get size() {
        return workerCount();
      },
      has: () => true,
    };
    this.#ejects = ejects;
  }

  /** Returns the node ids that should get calls only if no other worker can take them. */
  avoided(now: number): ReadonlySet<string> {
    if (now >= this.#changesAt) this.#update(now);
    return this.#avoided;
  }

  /**
   * The workers at which most calls fail, and those that are ejected or on trial, however their
   * peers do. `excusesLate` leaves out those whose last failure was only a delay.
   */
  failing(now: number, excusesLate: boolean = false): ReadonlySet<string> {
    if (this.#records.size === 0) return NO_WORKERS;
    const failing = [...this.#records].filter(
      ([, record]) => record.ejectionMs > 0 || record.failureShareAt(now) > EJECTED_ABOVE,
    );
    return new Set(failing.filter(([, { wasLate }]) => !(excusesLate && wasLate)).map(([nodeId]) => nodeId));
  }

  /** The workers that have asked for a pause which still lasts, and is over by `until`. */
  paused(now: number, until: number): readonly string[] {
    return [...this.#records]
      .filter(([, { refusesUntil }]) => refusesUntil > now && refusesUntil <= until)
      .map(([nodeId]) => nodeId);
  }

  /** Whether the worker is ejected or on trial, although its peers do well. */
  isDistrusted(nodeId: string, now: number): boolean {
    const record = this.#recordIfAny(nodeId);
    return record !== undefined && record.ejectionMs > 0 && !this.#areFailing(record.peers, now);
  }

  /**
   * The avoided workers and those on trial. Operators see these, so that a worker does not look
   * healthy while it waits for its next call.
   */
  inTrouble(now: number): readonly string[] {
    const avoided = this.avoided(now);
    return [...this.#records.keys()].filter((nodeId) => avoided.has(nodeId) || this.isDistrusted(nodeId, now));
  }

  /** A call goes to the worker. */
  begin(nodeId: string, now: number): void {
    const record = this.#recordIfAny(nodeId);
    if (record === undefined || record.ejectionMs === 0 || now < record.ejectedUntil || now < record.triedUntil) return;
    const hasOutlastedFailures = record.triedUntil > Number.NEGATIVE_INFINITY && record.trialMs < MAX_TRIAL_MS;
    if (hasOutlastedFailures) record.trialMs = 0;
    record.triedUntil = now + record.trialMs;
    this.#changesAt = now;
  }

  /** The first item has come of a stream that began at `startedAt`. */
  streamed(nodeId: string, startedAt: number, now: number): void {
    const record = this.#recordIfAny(nodeId);
    if (record === undefined || record.ejectionMs === 0 || startedAt < record.ejectedAt) return;
    record.triedUntil = Number.NEGATIVE_INFINITY;
    record.trustedAt = Math.min(record.trustedAt, now + PROVEN_STREAM_MS);
    this.#changesAt = now;
  }

  /**
   * A call that began at `startedAt` was answered, perhaps with an error that is about the call and
   * not the worker.
   */
  succeeded(nodeId: string, startedAt: number, now: number): void {
    this.#timeoutShare *= 1 - CALL_WEIGHT;
    const record = this.#recordIfAny(nodeId);
    if (record === undefined) return;
    if (record.ejectionMs === 0) record.note(0, now);
    // Answers to calls from before the ejection prove nothing.
    else if (startedAt < record.ejectedAt) return;
    else {
      record.trust(now);
      this.#returnedAt = now;
    }
    this.#changesAt = now;
  }

  /** A call that had counted as hanging has ended well, so the worker is trusted again. */
  cleared(nodeId: string, now: number): void {
    this.#recordIfAny(nodeId)?.trust(now);
    this.#changesAt = now;
  }

  /** A call failed because of the worker, or takes far longer than usual. */
  failed(nodeId: string, call: FailedCall, now: number): void {
    const { startedAt, peers = this.#allWorkers } = call;
    const record = this.#recordOf(nodeId);
    record.wasLate = call.lateAfterMs !== undefined;
    // A call that only this worker can take says nothing about the others.
    if (record.ejectionMs === 0 || peers.size >= record.peers.size) record.peers = peers;
    this.#changesAt = now;
    if (record.ejectionMs === 0) {
      record.note(1, now);
      if (record.failureShare > EJECTED_ABOVE && !this.#isAftermath(call, now) && this.#mayEject(peers))
        record.eject(call, now);
    } else if (startedAt >= record.ejectedAt) {
      record.triedUntil = Number.NEGATIVE_INFINITY;
      if (!this.#areFailing(record.peers, now)) record.eject(call, now);
    }
  }

  /**
   * A call timed out, whatever the cause. If many do, the trusted workers may have too much work,
   * so the others are tried every second.
   */
  timedOut(now: number): void {
    this.#timeoutShare += CALL_WEIGHT * (1 - this.#timeoutShare);
    if (this.#timeoutShare <= POOL_FAILS_ABOVE) return;
    for (const record of this.#records.values())
      record.ejectedUntil = Math.min(record.ejectedUntil, record.ejectedAt + URGENT_TRIAL_MS);
    this.#changesAt = now;
  }

  /** A call ended and says nothing about its worker, because the caller gave it up. */
  dropped(nodeId: string, now: number): void {
    const record = this.#recordIfAny(nodeId);
    if (record === undefined) return;
    record.triedUntil = Number.NEGATIVE_INFINITY;
    this.#changesAt = now;
  }

  /** The worker asked for a pause. */
  refused(nodeId: string, until: number): void {
    this.#recordOf(nodeId).refusesUntil = until;
    this.#changesAt = Number.NEGATIVE_INFINITY;
  }

  /** The worker is gone, has restarted or recovered: what was known no longer counts. */
  forget(nodeId: string): void {
    if (this.#records.delete(nodeId)) this.#changesAt = Number.NEGATIVE_INFINITY;
  }

  #update(now: number): void {
    const verdicts = new Map<NodeIds, boolean>();
    const areFailing = (peers: NodeIds): boolean => {
      const verdict = verdicts.get(peers) ?? this.#areFailing(peers, now);
      verdicts.set(peers, verdict);
      return verdict;
    };
    const avoided = new Set<string>();
    this.#changesAt = Number.POSITIVE_INFINITY;
    for (const [nodeId, record] of this.#records) {
      if (now >= record.trustedAt) record.trust(now);
      const { refusesUntil, ejectedUntil, ejectionMs, triedUntil, trustedAt } = record;
      for (const at of [refusesUntil, ejectedUntil, triedUntil, trustedAt])
        if (at > now) this.#changesAt = Math.min(this.#changesAt, at);
      const isEjected = ejectionMs > 0 && (ejectedUntil > now || triedUntil > now);
      if (refusesUntil > now || (isEjected && !areFailing(record.peers))) avoided.add(nodeId);
      else if (record.isForgettable(now)) this.#records.delete(nodeId);
    }
    this.#avoided = avoided.size === 0 ? NO_WORKERS : avoided;
  }

  /** Whether those of the peers that are not ejected fail as well. */
  #areFailing(peers: NodeIds, now: number): boolean {
    let sum = 0;
    let others = peers.size;
    for (const [nodeId, record] of this.#records) {
      if (!peers.has(nodeId)) continue;
      if (record.ejectionMs > 0) others--;
      else sum += record.failureShareAt(now);
    }
    return sum > others * POOL_FAILS_ABOVE;
  }

  /**
   * Whether a call may have been slow because its worker is still catching up with the calls that
   * it took in place of an ejected one.
   */
  #isAftermath({ lateAfterMs = 0 }: FailedCall, now: number): boolean {
    return now - this.#returnedAt < AFTERMATH_FACTOR * lateAfterMs;
  }

  /** At most half of the peers are ejected. */
  #mayEject(peers: NodeIds): boolean {
    let ejected = 1;
    for (const [nodeId, { ejectionMs }] of this.#records) if (ejectionMs > 0 && peers.has(nodeId)) ejected++;
    return this.#ejects && ejected <= peers.size / 2;
  }

  /** Usually no worker has a record, and every call asks several times. */
  #recordIfAny(nodeId: string): HealthRecord | undefined {
    return this.#records.size === 0 ? undefined : this.#records.get(nodeId);
  }

  #recordOf(nodeId: string): HealthRecord {
    let record = this.#records.get(nodeId);
    if (record === undefined) {
      record = new HealthRecord();
      this.#records.set(nodeId, record);
    }
    return record;
  }
}

/** A call that failed because of its worker. */
export interface FailedCall {
  readonly startedAt: number;
  /** After how long it counted as too slow. Absent if it ended with an error of the worker. */
  readonly lateAfterMs?: number | undefined;
  /** The workers that could have taken it, this one included. Default: all. */
  readonly peers?: NodeIds | undefined;
}

/** A `Set` or `Map` of node ids. */
export interface NodeIds {
  readonly size: number;
  has(nodeId: string): boolean;
}

/** Returns the sets as a list. Usually all are empty, and one shared empty list stands for them. */
export function listSets(a: NodeIds, b: NodeIds = NO_WORKERS, c: NodeIds = NO_WORKERS): readonly NodeIds[] {
  return a.size + b.size + c.size === 0 ? NO_SETS : [a, b, c];
}

export const NO_SETS: readonly NodeIds[] = [];

class HealthRecord {
  /** Those of its last failed call; while it is ejected, of the one that had the most. */
  peers: NodeIds = NO_WORKERS;
  /**
   * Which share of the latest calls failed, from 0 to 1. Each call counts a fifth, so that the
   * fifth failure in a row ejects a worker.
   */
  failureShare = 0;
  /** Whether its last failure was only a delay. */
  wasLate = false;
  refusesUntil = Number.NEGATIVE_INFINITY;
  ejectedAt = Number.NEGATIVE_INFINITY;
  ejectedUntil = Number.NEGATIVE_INFINITY;
  /** 0 while the worker is trusted. */
  ejectionMs = 0;
  /** On trial: for how long a call keeps others away; 0 once one has lasted that long. */
  trialMs = 0;
  /** On trial: until when a call in flight keeps others away. */
  triedUntil = Number.NEGATIVE_INFINITY;
  /** On trial: when a stream has proven the worker, unless it is ejected before. */
  trustedAt = Number.POSITIVE_INFINITY;
  #lastEjectionMs = 0;
  #notedAt = 0;

  note(outcome: 0 | 1, now: number): void {
    const share = this.failureShareAt(now);
    this.failureShare = share + CALL_WEIGHT * (outcome - share);
    this.#notedAt = now;
  }

  /** What happened long ago counts less. */
  failureShareAt(now: number): number {
    return this.failureShare === 0 ? 0 : this.failureShare * 0.5 ** ((now - this.#notedAt) / HALF_LIFE_MS);
  }

  eject({ startedAt, lateAfterMs }: FailedCall, now: number): void {
    this.trialMs =
      lateAfterMs !== undefined
        ? MAX_TRIAL_MS
        : Math.min(Math.max(TRIAL_FACTOR * (now - startedAt), EJECTION_MS), MAX_TRIAL_MS);
    const isRepeated = this.#wasEjectedLately(now);
    this.ejectionMs = isRepeated ? Math.min(2 * this.#lastEjectionMs, MAX_EJECTION_MS) : EJECTION_MS;
    this.#lastEjectionMs = this.ejectionMs;
    this.ejectedAt = now;
    this.ejectedUntil = now + this.ejectionMs;
    this.triedUntil = Number.NEGATIVE_INFINITY;
    this.trustedAt = Number.POSITIVE_INFINITY;
  }

  trust(now: number): void {
    this.ejectionMs = 0;
    this.ejectedUntil = now;
    this.triedUntil = Number.NEGATIVE_INFINITY;
    this.trustedAt = Number.POSITIVE_INFINITY;
    this.failureShare = 0;
  }

  isForgettable(now: number): boolean {
    return this.ejectionMs === 0 && this.failureShareAt(now) < 0.01 && !this.#wasEjectedLately(now);
  }

  #wasEjectedLately(now: number): boolean {
    return now - this.ejectedUntil < Math.max(2 * this.#lastEjectionMs, LATELY_MS);
  }
}

const NO_WORKERS: ReadonlySet<string> = new Set();
const CALL_WEIGHT = 0.2;
const EJECTED_ABOVE = 0.6;
const POOL_FAILS_ABOVE = 0.3;
const HALF_LIFE_MS = 30_000;
const EJECTION_MS = 250;
const URGENT_TRIAL_MS = 1_000;
const LATELY_MS = 10_000;
const MAX_EJECTION_MS = 60_000;
const TRIAL_FACTOR = 4;
const AFTERMATH_FACTOR = 3;
const MAX_TRIAL_MS = 30_000;
const PROVEN_STREAM_MS = 60_000;
