import { assertNever } from '../../base/util/assert-never.ts';
import type { PartitionChange } from '../failure-detector/partition.ts';
import type { ClusterView } from './cluster-view.ts';
import type { SwimContext } from './context.ts';

/**
 * Connects the partition detector to the membership engine. It re-evaluates the detector whenever
 * the result may have changed, and emits the partition events.
 */
export class PartitionReport {
  readonly #context: SwimContext;
  readonly #view: ClusterView;

  constructor(context: SwimContext, view: ClusterView) {
    this.#context = context;
    this.#view = view;
  }

  get isPartitioned(): boolean {
    return this.#context.partition.isPartitioned;
  }

  /**
   * Whether the local node reaches more than half of the expected nodes, or exactly half including
   * the node with the lowest id. Returns false if the local node is not running.
   */
  hasQuorum(now: number): boolean {
    return this.#context.phase === 'running' && this.#context.partition.hasQuorum(now);
  }

  absentCount(now: number): number {
    return this.#context.partition.absentCount(now);
  }

  /** Returns the ids of the nodes that have failed but are still expected to come back. */
  missedIds(now: number): readonly string[] {
    return this.#context.phase === 'running' ? this.#context.partition.missedIds(now) : [];
  }

  /**
   * Returns the ids of the nodes that are still expected to come back, and of all other nodes that
   * are listed as failed, such as those that a new node has replaced.
   */
  missingIds(now: number): readonly string[] {
    const { phase, table } = this.#context;
    if (phase !== 'running') return [];
    const failedMembers = table.down.filter(({ state, isAnnounced }) => state === 'failed' && isAnnounced);
    return [...new Set([...this.missedIds(now), ...failedMembers.map(({ nodeId }) => nodeId)])];
  }

  /**
   * Gives up on the nodes of {@link missingIds}, and changes their state to `left`. This takes
   * effect on the local node immediately, and on the other reachable nodes when gossip reaches
   * them. A node that is alive after all refutes the update and comes back.
   */
  forgetMissingNodes(now: number): void {
    const { partition, table } = this.#context;
    for (const nodeId of this.missingIds(now)) {
      const member = table.get(nodeId);
      if (member !== undefined) this.#view.giveUp(member, now);
      partition.recordGone(nodeId, now);
      this.#context.hasSizeChanged = true;
    }
  }

  /**
   * Evaluates the partition detector, and emits an event for each change. This is called when the
   * cluster's size has changed, and at the end of the detector's grace time.
   */
  judge(now: number): void {
    const { partition, timers } = this.#context;
    for (let change = partition.evaluate(now); change !== undefined; change = partition.evaluate(now))
      this.#emitChange(change);
    if (partition.deadlineMs === undefined) timers.cancel('partition', 0);
    else timers.set('partition', 0, partition.deadlineMs - now);
  }

  /** Extends the detector's grace time by `byMs`, the time for which the event loop was blocked. */
  shift(byMs: number, now: number): void {
    this.#context.partition.shift(byMs);
    this.judge(now);
  }

  #emitChange(change: PartitionChange): void {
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
