import type { Reason } from '../../base/errors/reasons.ts';
import { CallMeter, entryOf } from './call-meter.ts';
import { HttpMeter } from './http-meter.ts';

/** The metrics that all clients of a process share. */
export class ClientMeter extends CallMeter {
  readonly http: HttpMeter = new HttpMeter();
  waitingCalls = 0;
  readonly attempts: AttemptCounts = { first: 0, failover: 0, retry: 0, hedge: 0 };
  readonly clusterClients: Set<{ stats(): { readonly ejectedWorkers: readonly string[] } }> = new Set();
  /** The number of attempts after the first of a call, by service and then by reason. */
  readonly furtherAttempts: Map<string, Map<Reason, number>> = new Map();

  recordFurtherAttempt(method: string, reason: Reason): void {
    const service = method.slice(0, Math.max(0, method.lastIndexOf('.')));
    const counts = entryOf(this.furtherAttempts, service, () => new Map<Reason, number>());
    counts.set(reason, (counts.get(reason) ?? 0) + 1);
  }
}

/**
 * Counts of attempts by reason: the `first` attempt of a call, a `failover` after an attempt that
 * reached no handler, a `retry` after a failed attempt, and a `hedge` in parallel to a slow one.
 */
export type AttemptCounts = Record<'first' | 'failover' | 'retry' | 'hedge', number>;
