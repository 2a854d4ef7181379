/**
 * Estimates packet loss from the results of direct probes, which succeed only if both the ping and
 * its ack arrive. Gossip uses the estimate to retransmit membership updates more often, so that as
 * many copies arrive as without loss.
 *
 * Without this correction, in a cluster of 300 nodes with 30 % loss, each node receives an update
 * 8.4 times on average. Then `300 * e^-8.4` = 7 % of all updates miss some node until its next
 * sync.
 */
export class LossEstimate {
  /** An exponential moving average of the fraction of direct probes that were acknowledged. */
  #ackRate = 1;

  /** Records whether a direct probe was acknowledged before its timeout. */
  record(isAcked: boolean): void {
    this.#ackRate += ((isAcked ? 1 : 0) - this.#ackRate) * LATEST_PROBE_WEIGHT;
  }

  /**
   * The factor by which to multiply the retransmissions of an update: 1 without loss, and at most
   * 2.
   */
  get resendFactor(): number {
    return Math.min(MAX_RESEND_FACTOR, 1 / Math.sqrt(this.#ackRate));
  }
}

/**
 * The weight of the latest probe in the average. The estimate follows a change within about 20
 * probes.
 */
const LATEST_PROBE_WEIGHT = 1 / 16;

const MAX_RESEND_FACTOR = 2;
