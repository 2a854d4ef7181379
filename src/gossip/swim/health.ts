/**
 * Lifeguard's local health score, which estimates how likely it is that the local node itself is
 * the cause of failed probes. 0 is healthy. The higher the score, the more slowly the local node
 * probes and the longer it waits for indirect acks, so that a slow node does not accuse healthy
 * ones (Lifeguard, section IV.A).
 *
 * | what happened | change |
 * |---|---|
 * | a probe was acknowledged | -1 |
 * | a probe failed and no relay was asked | +1 |
 * | a relay that should be reachable sent neither an ack nor a nack | +1 each |
 * | the local node had to refute a suspicion | +1 |
 * | the event loop was blocked for more than half a probe timeout | +1 |
 */
export class HealthScore {
  readonly #exclusiveScoreLimit: number;
  #healthScore = 0;

  /** @param limit the exclusive upper bound of the score */
  constructor(limit: number) {
    this.#exclusiveScoreLimit = limit;
  }

  get score(): number {
    return this.#healthScore;
  }

  get max(): number {
    return this.#exclusiveScoreLimit - 1;
  }

  add(change: number): void {
    this.#healthScore = Math.min(this.max, Math.max(0, this.#healthScore + change));
  }

  /** Multiplies a duration by the score plus one, so a healthy node's durations are unchanged. */
  scale(durationMs: number): number {
    return durationMs * (this.#healthScore + 1);
  }
}

/**
 * A feature of Lifeguard that tests and measurements can turn off to show its benefit. Do not turn
 * any of them off in production, because a node then accuses healthy nodes.
 *
 * | feature | behaviour without it |
 * |---|---|
 * | `healthScore` | the score stays 0, so an unhealthy node probes as fast as a healthy one |
 * | `confirmations` | every suspicion has the minimum duration, even if no node confirms it |
 * | `buddy` | a ping to a suspect does not carry the suspicion |
 * | `nack` | relays send no nacks, and a failed probe always adds one point to the score |
 * | `stallRecognition` | probes and suspicions expire even if the event loop was blocked |
 */
export type LifeguardPart = (typeof LIFEGUARD_PARTS)[number];

/** All features of Lifeguard that can be turned off. */
export const LIFEGUARD_PARTS = ['healthScore', 'confirmations', 'buddy', 'nack', 'stallRecognition'] as const;
