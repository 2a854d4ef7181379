import { assertNever } from '../../base/util/assert-never.ts';
import type { PartitionChange } from '../failure-detector/partition.ts';
import type { ClusterView } from './cluster-view.ts';
import type { SwimContext } from './context.ts';

/**
 * Asks the partition detector for its verdict whenever that may have changed, and tells the
 * subscribers.
 */
export class PartitionReport {
  readonly #context: SwimContext;
  readonly #view: ClusterView;

  constructor(context: SwimContext, view: ClusterView) {
    this.#context = context;
    this.#view = view;
  }

  /** Whether a partition was reported and is not over. */
  get isPartitioned(): boolean {
    return this.#context.partition.isPartitioned;
  }

  /**
   * Whether this side reaches more than half of the expected nodes, or half with the lowest node
   * id. False if this node is not running.
   */
  hasQuorum(now: number): boolean {
    return this.#context.phase === 'running' && this.#context.partition.hasQuorum(now);
  }

  /** Nodes that failed and are still expected. */
  missedIds(now: number): readonly string[] {
    return this.#context.phase === 'running' ? this.#context.partition.missedIds(now) : [];
  }

  /**
   * Counts the missed nodes as having left, here at once and on the rest of this side when gossip
   * reaches it. One that is alive after all refutes that and comes back.
   */
  forgetMissingNodes(now: number): void {
    const { partition, table } = this.#context;
    for (const nodeId of this.missedIds(now)) {
      const member = table.get(nodeId);
      if (member !== undefined) this.#view.giveUp(member, now);
      partition.noteGone(nodeId, now);
      this.#context.hasSizeChanged = true;
    }
  }

  /** The size of the cluster has changed, or the detector's deadline has come. */
  judge(now: number): void {
    const { partition, timers } = this.#context;
    for (let change = partition.evaluate(now); change !== undefined; change = partition.evaluate(now))
      this.#tell(change);
    if (partition.deadlineMs === undefined) timers.cancel('partition', 0);
    else timers.set('partition', 0, partition.deadlineMs - now);
  }

  /** This process was blocked for `byMs`, which does not count towards the grace time. */
  shift(byMs: number, now: number): void {
    this.#context.partition.shift(byMs);
    this.judge(now);
  }

  #tell(change: PartitionChange): void {
    const { reachable, expected } = change;
    switch (change.kind) {
      case 'suspected':
        return this.#context.emit({ kind: 'partitionSuspected', lost: change.lost, reachable, expected });
      case 'detected':
        return this.#context.emit({ kind: 'partitionDetected', reachable, expected, isMinority: change.isMinority });
      case 'healed':
        return this.#context.emit({ kind: 'partitionHealed', reachable, expected });
      default:
        assertNever(change, 'change');
    }
  }
}
