import type { Reason } from '../../base/errors/reasons.ts';
import type { Clock, LogFields, Logger } from '../../base/interfaces/environment.ts';
import { keepRecent } from '../../base/util/lists.ts';
import { type Ejection, type EjectionEnd, type EjectionListener, roundMeasurements } from '../routing/ejections.ts';

/**
 * Logs when a caller starts and stops avoiding a worker. A sick worker can be ejected several times
 * a second, so each worker gets at most one line of each kind a minute. The level is `info`,
 * because a healthy pool with a few long calls ejects workers too.
 */
export class EjectionLog implements EjectionListener {
  readonly #runtime: LogRuntime;
  readonly #labelOf: (nodeId: string) => string;
  readonly #loggedAt = new Map<string, number>();
  /** How many circuit breakers eject each worker. Only the end of the last ejection is logged. */
  readonly #openCounts = new Map<string, number>();

  constructor(runtime: LogRuntime, labelOf: (nodeId: string) => string) {
    this.#runtime = runtime;
    this.#labelOf = labelOf;
  }

  onEjected(nodeId: string, { method, reason, measurements }: Ejection): boolean {
    // An ejection is not logged within a minute of the last end, or its own end could not be.
    if (this.#isRecent(END_MESSAGE, nodeId)) return false;
    this.#log(EJECTED_MESSAGE, nodeId, { method, reason, ...measurements });
    const value = (this.#openCounts.get(nodeId) ?? 0) + 1;
    keepRecent(this.#openCounts, { key: nodeId, value, limit: MAX_REMEMBERED_LINES });
    return true;
  }

  onEjectionEnded(nodeId: string, { method, reason }: Ejection, end: EjectionEnd): void {
    const openCount = this.#openCounts.get(nodeId) ?? 0;
    if (openCount > 1 && end.endedBy !== 'membership') return void this.#openCounts.set(nodeId, openCount - 1);
    this.#openCounts.delete(nodeId);
    this.#log(END_MESSAGE, nodeId, { method, reason, ...end });
  }

  /** Logs that a worker gets only one call in each round, because of its errors. */
  onThrottled(nodeId: string, method: string, rates: { errorRate: number; lowestErrorRate: number }): void {
    this.#log(THROTTLED_MESSAGE, nodeId, {
      method,
      reason: 'high_error_rate' satisfies Reason,
      ...roundMeasurements(rates),
    });
  }

  #log(message: string, nodeId: string, fields: LogFields): void {
    if (this.#isRecent(message, nodeId)) return;
    keepRecent(this.#loggedAt, {
      key: message + nodeId,
      value: this.#runtime.clock.now(),
      limit: MAX_REMEMBERED_LINES,
    });
    this.#runtime.logger?.info(message, { worker: this.#labelOf(nodeId), ...fields });
  }

  #isRecent(message: string, nodeId: string): boolean {
    const loggedAt = this.#loggedAt.get(message + nodeId);
    return loggedAt !== undefined && this.#runtime.clock.now() - loggedAt < INTERVAL_MS;
  }
}

interface LogRuntime {
  readonly clock: Pick<Clock, 'now'>;
  readonly logger: Pick<Logger, 'info'> | undefined;
}

const EJECTED_MESSAGE = 'a worker is ejected';
const END_MESSAGE = "a worker's ejection has ended";
const THROTTLED_MESSAGE = 'a worker gets at most an equal share of calls';
const INTERVAL_MS = 60_000;
/** Enough for each kind of line about every worker of a cluster of 1,000 nodes. */
const MAX_REMEMBERED_LINES = 3_000;
