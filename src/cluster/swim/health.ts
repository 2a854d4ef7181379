import type { SwimContext } from './context.ts';

/**
 * Lifeguard's local health: how far this node may trust its own judgement. 0 is healthy. The higher
 * the score, the more slowly this node probes and the longer it waits for answers, so that a slow
 * node does not accuse healthy ones (Lifeguard, section IV.A).
 *
 * | what happened | change |
 * |---|---|
 * | a probe was answered | -1 |
 * | a probe failed and no relay was asked | +1 |
 * | a relay that should be reachable sent neither an answer nor a nack | +1 each |
 * | this node had to refute a suspicion | +1 |
 * | its event loop was blocked for more than half a probe timeout | +1 |
 */
export class HealthScore {
  readonly #limit: number;
  #score = 0;

  /** `limit`: the score stays below it. */
  constructor(limit: number) {
    this.#limit = limit;
  }

  get score(): number {
    return this.#score;
  }

  /** The worst possible score. */
  get max(): number {
    return this.#limit - 1;
  }

  add(change: number): void {
    this.#score = Math.min(this.max, Math.max(0, this.#score + change));
  }

  /** Stretches a duration by the score. A healthy node gets it unchanged. */
  scale(durationMs: number): number {
    return durationMs * (this.#score + 1);
  }
}

/**
 * Tells the subscribers when this node's health score has changed, at most once a second. A change
 * that is undone within the second is not reported.
 */
export class HealthReport {
  readonly #context: SwimContext;
  #toldScore = 0;
  #toldMs = Number.NEGATIVE_INFINITY;

  constructor(context: SwimContext) {
    this.#context = context;
  }

  /** Runs after every call of the engine. Costs one comparison if the score is unchanged. */
  note(now: number): void {
    const { health, timers, phase } = this.#context;
    if (health.score === this.#toldScore || phase !== 'running' || timers.isSet('localHealth', 0)) return;
    const waitMs = this.#toldMs + TELL_EVERY_MS - now;
    if (waitMs > 0) return timers.set('localHealth', 0, waitMs);
    this.#toldScore = health.score;
    this.#toldMs = now;
    this.#context.emit({ kind: 'localHealth', score: health.score, max: health.max });
  }
}

const TELL_EVERY_MS = 1000;

/**
 * The parts of Lifeguard that tests and measurements can turn off to show what each is good for.
 * Not for production: without any one of them a node accuses healthy nodes.
 *
 * | part | without it |
 * |---|---|
 * | `healthScore` | the score stays 0: a node in trouble probes as fast and waits as briefly as a healthy one |
 * | `confirmations` | every suspicion lasts only its shortest time, however few nodes share it |
 * | `buddy` | a ping to a suspect does not carry the suspicion |
 * | `nack` | relays send no nacks, and a failed probe costs one point, however many relays were silent |
 * | `stallRecognition` | a blocked event loop goes unnoticed: probes and suspicions run out as if this node had been listening |
 */
export type LifeguardPart = (typeof LIFEGUARD_PARTS)[number];

/** All of them. */
export const LIFEGUARD_PARTS = ['healthScore', 'confirmations', 'buddy', 'nack', 'stallRecognition'] as const;
