// What the circuit breaker tells users about an ejection. None of this affects a decision.
import type { Reason } from '../../base/errors/reasons.ts';

/** Why a worker is ejected, or treated as ejected during a pause that it has asked for. */
export interface Ejection {
  /** The method of the call that decided it. An error in `worker.report()` may name none. */
  readonly method: string | undefined;
  readonly reason: Reason;
  /** The measurements that decided it, by the names under which they are logged. */
  readonly measurements: Measurements;
}

type Measurements = Readonly<Record<string, number | string>>;

/** How an ejection has ended. */
export interface EjectionEnd {
  /**
   * - `success`: a call has succeeded at the worker.
   * - `time`: the worker's pause is over.
   * - `membership`: the worker has left, restarted or changed its health in the cluster.
   */
  readonly endedBy: 'success' | 'time' | 'membership';
  readonly durationMs: number;
}

/** Receives the ejections of a circuit breaker. */
export interface EjectionListener {
  /** Returns false to be told of the same ejection again later. Its end is then not reported. */
  onEjected(nodeId: string, ejection: Ejection): boolean;
  onEjectionEnded(nodeId: string, ejection: Ejection, end: EjectionEnd): void;
}

/** An ejection that has not ended. */
export interface OpenEjection extends Ejection {
  readonly since: number;
  isAnnounced: boolean;
}

/** Starts an ejection, or updates the one that is still open, as after a failed probe. */
export function continued(open: OpenEjection | undefined, latest: Ejection, now: number): OpenEjection {
  return { ...latest, since: open?.since ?? now, isAnnounced: open?.isAnnounced ?? false };
}

/**
 * Rounds measurements for a log, and leaves out those that are still unknown, which are infinite.
 */
export function roundMeasurements(measurements: Measurements): Measurements {
  const round = (value: number): number => (value < 10 ? Number(value.toPrecision(2)) : Math.round(value));
  return Object.fromEntries(
    Object.entries(measurements)
      .filter(([, value]) => typeof value === 'string' || Number.isFinite(value))
      .map(([name, value]) => [name, typeof value === 'string' ? value : round(value)]),
  );
}
