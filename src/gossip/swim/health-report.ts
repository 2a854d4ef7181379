import type { SwimContext } from './context.ts';

/**
 * Emits the `localHealth` event when the local node's health score has changed, at most once a
 * second. A change that is undone before the next event is allowed is not reported.
 */
export class HealthReport {
  readonly #context: SwimContext;
  #reportedScore = 0;
  #reportedAtMs = Number.NEGATIVE_INFINITY;

  constructor(context: SwimContext) {
    this.#context = context;
  }

  /**
   * Emits or schedules the event if the score has changed. The engine calls this method after every
   * input, which costs one comparison if the score is unchanged.
   */
  reportIfChanged(now: number): void {
    const { health, timers, phase } = this.#context;
    if (health.score === this.#reportedScore || phase !== 'running' || timers.isSet('localHealth', 0)) return;
    const waitMs = this.#reportedAtMs + MIN_REPORT_INTERVAL_MS - now;
    if (waitMs > 0) return timers.set('localHealth', 0, waitMs);
    this.#reportedScore = health.score;
    this.#reportedAtMs = now;
    this.#context.emit({ kind: 'localHealth', score: health.score, max: health.max });
  }
}

const MIN_REPORT_INTERVAL_MS = 1000;
