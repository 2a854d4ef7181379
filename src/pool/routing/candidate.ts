import type { Tags } from '../../gossip/swim/node-info.ts';

/** A worker that a {@link Strategy} can choose, with the information that the strategy can use. */
export interface Candidate {
  readonly nodeId: string;
  readonly tags: Tags;
  /**
   * The number of calls in flight at the worker: those from this process, plus those from other
   * clients as of the worker's last report.
   */
  readonly callsInFlight: number;
  /**
   * The load by which workers are compared; lower is better. Calls from this process count in full.
   * Calls from other clients count half, because all clients would otherwise rush to a worker that
   * reports being idle. Old reports count less. Calls of services other than the called one only
   * break ties.
   */
  readonly cost: number;
  /**
   * The number of calls that the worker accepts at once, or Infinity if it has announced no limit.
   * `roundRobin` and `random` choose workers in proportion to their capacity.
   */
  readonly capacity: number;
  /** The hash of `nodeId`, cached so that it is not computed for each call. @internal */
  readonly idHash?: number;
}
