import { continued, type Ejection, type OpenEjection, roundMeasurements } from './ejections.ts';
import { NO_WORKERS, type NodeIds } from './node-ids.ts';

/** A call that failed because of its worker, with what users are told if it causes an ejection. */
export interface FailedCall extends Ejection {
  readonly startedAt: number;
  /**
   * If the call failed by being too slow, the age in milliseconds at which it counted as too slow.
   * Absent if the call ended with an error of the worker.
   */
  readonly lateAfterMs?: number | undefined;
  /**
   * Whether another worker could have taken the call, and the call has timed out or has failed with
   * an error that does not allow a retry.
   */
  readonly isLost?: boolean;
  /** The workers that could have taken the call, including the one that failed it. Default: all. */
  readonly peers?: NodeIds | undefined;
}

/**
 * The circuit breaker of one worker: its failure share, and the times of its ejection and its
 * probe. `WorkerHealth` compares these records, and decides when to eject.
 */
export class HealthRecord {
  /**
   * The workers that could have taken this worker's last failed call. While the worker is ejected,
   * this is the largest such set among its failed calls.
   */
  peers: NodeIds = NO_WORKERS;
  /**
   * The share of recent calls that failed, as a moving average from 0 to 1. Each call has a weight
   * of one fifth, so the fifth failure in a row ejects a worker.
   */
  failureShare = 0;
  /** Whether the worker's last failure was a slow call rather than an error. */
  wasLate = false;
  /** While this is set, the failure share does not decay between calls. A success clears it. */
  hasLostCall = false;
  /** Set from an ejection until the worker is trusted again. */
  ejection: OpenEjection | undefined;
  pause: OpenEjection | undefined;
  pausedUntil: number = Number.NEGATIVE_INFINITY;
  ejectedAt: number = Number.NEGATIVE_INFINITY;
  ejectedUntil: number = Number.NEGATIVE_INFINITY;
  /** The length of the current ejection, or 0 while the worker is trusted. */
  ejectionMs = 0;
  /**
   * For how many milliseconds a probe call keeps other calls away from the half-open worker. If a
   * probe lasts that long without failing, this becomes 0, and other calls may go to the worker. A
   * value of `MAX_PROBE_MS` is not reset in this way.
   */
  probeMs = 0;
  /** The time until which the probe in flight blocks other calls to the half-open worker. */
  probingUntil: number = Number.NEGATIVE_INFINITY;
  /**
   * When a probe stream delivers its first item, this is set to the time at which the half-open
   * worker will be trusted again. A new ejection cancels that. Infinity if no such time is set.
   */
  trustedAt: number = Number.POSITIVE_INFINITY;
  recordedAt = 0;
  /** How many more calls must go to other workers before a prolonged ejection ends. */
  #callsToMiss = 0;
  #lastEjectionMs = 0;

  recordOutcome(outcome: 0 | 1, now: number): void {
    const failureShare = this.hasLostCall ? this.failureShare : this.failureShareAt(now);
    this.failureShare = failureShare + LATEST_CALL_WEIGHT * (outcome - failureShare);
    this.recordedAt = now;
    if (outcome === 0) this.hasLostCall = false;
  }

  /** Returns the failure share after exponential decay, so that old failures count less. */
  failureShareAt(now: number): number {
    return this.failureShare === 0 ? 0 : this.failureShare * 0.5 ** ((now - this.recordedAt) / HALF_LIFE_MS);
  }

  eject({ startedAt, lateAfterMs, method, reason, measurements }: FailedCall, now: number): void {
    this.probeMs =
      lateAfterMs !== undefined
        ? MAX_PROBE_MS
        : Math.min(Math.max(PROBE_TIME_FACTOR * (now - startedAt), BASE_EJECTION_MS), MAX_PROBE_MS);
    const isRepeatEjection = this.#wasEjectedRecently(now);
    this.ejectionMs = isRepeatEjection ? Math.min(2 * this.#lastEjectionMs, MAX_EJECTION_MS) : BASE_EJECTION_MS;
    this.#lastEjectionMs = this.ejectionMs;
    this.ejectedAt = now;
    this.ejectedUntil = now + this.ejectionMs;
    this.probingUntil = Number.NEGATIVE_INFINITY;
    this.trustedAt = Number.POSITIVE_INFINITY;
    const allMeasurements = roundMeasurements({
      ...measurements,
      failureShare: this.failureShare,
      ejectionMs: this.ejectionMs,
    });
    this.ejection = continued(this.ejection, { method, reason, measurements: allMeasurements }, now);
  }

  /**
   * Prolongs the ejection until each peer could have had two calls. In a busy pool, that happens
   * before the ejection's usual end. Calls may also stop coming, so the worker stays out at most as
   * long again as it has been out already.
   */
  prolong(now: number): void {
    this.ejectedUntil = Math.max(this.ejectedUntil, now + (now - (this.ejection?.since ?? now)));
    this.#callsToMiss = MISSED_CALLS_PER_PEER * Math.max(this.peers.size - 1, 1);
  }

  /** Counts calls that went to peers, and returns whether they have ended a prolonged ejection. */
  missCalls(count: number, now: number): boolean {
    if (this.#callsToMiss === 0) return false;
    this.#callsToMiss = Math.max(0, this.#callsToMiss - count);
    if (this.#callsToMiss > 0) return false;
    this.ejectedUntil = Math.min(this.ejectedUntil, Math.max(this.ejectedAt + this.ejectionMs, now));
    return true;
  }

  trust(now: number): void {
    this.ejection = undefined;
    this.ejectionMs = 0;
    this.ejectedUntil = now;
    this.probingUntil = Number.NEGATIVE_INFINITY;
    this.trustedAt = Number.POSITIVE_INFINITY;
    this.failureShare = 0;
    this.hasLostCall = false;
    this.#callsToMiss = 0;
  }

  isForgettable(now: number): boolean {
    if (this.ejectionMs > 0 || this.hasLostCall) return false;
    return this.failureShareAt(now) < 0.01 && !this.#wasEjectedRecently(now);
  }

  #wasEjectedRecently(now: number): boolean {
    return now - this.ejectedUntil < Math.max(2 * this.#lastEjectionMs, RECENT_EJECTION_MS);
  }
}

/** The weight of each call in a moving average. */
export const LATEST_CALL_WEIGHT = 0.2;
/** The longest time for which a probe call keeps other calls away from its worker. */
export const MAX_PROBE_MS = 30_000;
const PROBE_TIME_FACTOR = 4;
const HALF_LIFE_MS = 30_000;
const BASE_EJECTION_MS = 250;
const RECENT_EJECTION_MS = 10_000;
const MAX_EJECTION_MS = 60_000;
/** With more calls, a busy pool would do without a recovered worker for too long. */
const MISSED_CALLS_PER_PEER = 2;
