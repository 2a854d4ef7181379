import { expectNumber } from '../../base/errors/expect.ts';
import { parseAddress } from '../../base/util/address.ts';

/**
 * Detects a network partition (split brain), in which the local node can reach only part of the
 * cluster. The result is a hint and not a consensus, because no node can distinguish a partition
 * from a crash of the other nodes.
 *
 * The cluster looks split in two cases. In the first, at most the fraction `threshold` of the
 * expected nodes is reachable, which is how the smaller side notices. In the second, many nodes
 * failed at about the same time and are still missing, which is how the larger side notices. The
 * reported changes are in parentheses:
 * ```
 * whole       -> doubtful     the cluster looks split (suspected, if many failed together)
 * doubtful    -> whole        the cluster no longer looks split
 *             -> partitioned  the grace time is over (detected)
 * partitioned -> partitioned  the local side became the minority (detected, once more)
 *             -> whole        the missing nodes came back, were replaced or left (healed)
 * ```
 * The minority is the smaller side. If both sides are equally large, it is the side without the
 * lowest node id. Times are monotonic milliseconds.
 */
export class PartitionDetector {
  readonly #settings: PartitionSettings;
  readonly #nodeId: string;
  readonly #expectedNodes: ExpectedNodes;
  #graceStartedAtMs: number | undefined;
  #isPartitioned = false;
  /** Whether `suspected` has already been reported for the current loss of many nodes. */
  #isSuspected = false;
  #isMinorityReported = false;

  /**
   * @param nodeId the id of the local node
   * @throws RpcError `INVALID_ARGUMENT` if a setting is out of range.
   */
  constructor(nodeId: string, options: Partial<PartitionSettings> = {}) {
    this.#nodeId = nodeId;
    this.#settings = { ...PARTITION_DEFAULTS, ...options };
    expectNumber('threshold', this.#settings.threshold, 0);
    expectNumber('graceMs', this.#settings.graceMs, 0);
    expectNumber('expectForMs', this.#settings.expectForMs, 0);
    expectNumber('burstNodes', this.#settings.burstNodes, 1);
    expectNumber('burstShare', this.#settings.burstShare, 0);
    this.#expectedNodes = new ExpectedNodes(this.#settings);
  }

  /**
   * Records that a node is alive or suspect at this RPC address. Repeated calls update the address.
   */
  recordReachable(nodeId: string, address: string, nowMs: number): void {
    this.#expectedNodes.arrive(nodeId, address, nowMs);
  }

  recordLost(nodeId: string, times: LossTimes): void {
    this.#expectedNodes.lose(nodeId, times);
  }

  /**
   * Records that a node has left, so that it is no longer expected. Do not call this method for a
   * failed node that was merely removed from the member table, because that node is still expected.
   */
  recordGone(nodeId: string, nowMs: number): void {
    this.#expectedNodes.remove(nodeId, nowMs);
  }

  get isPartitioned(): boolean {
    return this.#isPartitioned;
  }

  /**
   * Whether a node has failed but is still expected to come back. The membership engine keeps such
   * a node in its member table.
   */
  isMissed(nodeId: string, nowMs: number): boolean {
    const missedSinceMs = this.#expectedNodes.missedSinceMs(nodeId);
    return missedSinceMs !== undefined && (this.#isPartitioned || nowMs - missedSinceMs < this.#settings.expectForMs);
  }

  /**
   * Extends the grace time by `byMs`, the time for which the event loop was blocked and the local
   * node could not receive anything.
   */
  shift(byMs: number): void {
    if (this.#graceStartedAtMs !== undefined) this.#graceStartedAtMs += byMs;
  }

  /**
   * Whether the local node reaches more than half of the expected nodes, or exactly half including
   * the node with the lowest id. The grace time does not delay this result.
   */
  hasQuorum(nowMs: number): boolean {
    const { reachable, expected } = this.#expectedNodesAt(nowMs);
    return reachable === expected || !this.#isMinority(reachable, expected);
  }

  /** How many nodes the cluster lacks to have its expected size. */
  absentCount(nowMs: number): number {
    const { reachable, expected } = this.#expectedNodesAt(nowMs);
    return expected - reachable;
  }

  /** Returns the ids of the nodes that have failed but are still expected to come back. */
  missedIds(nowMs: number): readonly string[] {
    return [...this.#expectedNodesAt(nowMs).missedIds()];
  }

  /**
   * Updates the detector's state, and returns the next change to report. Call this method
   * repeatedly until it returns undefined.
   */
  evaluate(nowMs: number): PartitionChange | undefined {
    const expectedNodes = this.#expectedNodesAt(nowMs);
    const { reachable, expected } = expectedNodes;
    const lostCount = reachable === expected ? 0 : expectedNodes.lostTogether;
    const { threshold } = this.#settings;
    if (threshold === 0 || reachable === expected || (lostCount === 0 && reachable > expected * threshold))
      return this.#resetToWhole(reachable, expected);
    this.#graceStartedAtMs ??= nowMs;
    if (this.#isPartitioned)
      return this.#isMinorityReported || !this.#isMinority(reachable, expected) ? undefined : this.#detectPartition();
    if (lostCount > 0 && !this.#isSuspected) {
      this.#isSuspected = true;
      return { kind: 'suspected', lost: lostCount, reachable, expected };
    }
    return nowMs < (this.deadlineMs ?? 0) ? undefined : this.#detectPartition();
  }

  /**
   * The end of the grace time, at which {@link evaluate} must be called even if no member has
   * changed. Undefined if the grace time is not running.
   */
  get deadlineMs(): number | undefined {
    return this.#isPartitioned || this.#graceStartedAtMs === undefined
      ? undefined
      : this.#graceStartedAtMs + this.#settings.graceMs;
  }

  /**
   * Returns the expected nodes after expiring old failures. Nothing expires during a partition,
   * because the partition would otherwise appear to heal just by lasting long enough.
   */
  #expectedNodesAt(nowMs: number): ExpectedNodes {
    if (!this.#isPartitioned) this.#expectedNodes.expire(nowMs);
    return this.#expectedNodes;
  }

  #detectPartition(): PartitionChange {
    const { reachable, expected } = this.#expectedNodes;
    const isMinority = this.#isMinority(reachable, expected);
    this.#isPartitioned = true;
    this.#isMinorityReported = isMinority;
    return { kind: 'detected', reachable, expected, isMinority };
  }

  #resetToWhole(reachable: number, expected: number): PartitionChange | undefined {
    const wasPartitioned = this.#isPartitioned;
    this.#graceStartedAtMs = undefined;
    this.#isSuspected = false;
    this.#isPartitioned = false;
    return wasPartitioned ? { kind: 'healed', reachable, expected } : undefined;
  }

  #isMinority(reachable: number, expected: number): boolean {
    if (reachable * 2 !== expected) return reachable * 2 < expected;
    return (
      lowestNodeId(this.#expectedNodes.missedIds()) < lowestNodeId([this.#nodeId, ...this.#expectedNodes.presentIds()])
    );
  }
}

function lowestNodeId(nodeIds: Iterable<string>): string {
  let result: string | undefined;
  for (const nodeId of nodeIds) if (result === undefined || nodeId < result) result = nodeId;
  return result ?? '';
}

/** The settings that determine when the cluster counts as partitioned. */
export interface PartitionSettings {
  /**
   * A partition is detected if at most this fraction of the expected nodes is reachable, or if many
   * nodes failed at about the same time. 0 turns detection off. Default 0.5.
   */
  readonly threshold: number;
  /**
   * How long the cluster must look split before a partition is reported, in milliseconds. A longer
   * time avoids reports for crashes of many nodes that are soon repaired. Default 30,000.
   */
  readonly graceMs: number;
  /**
   * How long a failed node is still expected to come back, in milliseconds. The expected number of
   * nodes is also limited to the cluster's peak size within this time. Neither of the two expires
   * during a partition. Default 600,000.
   */
  readonly expectForMs: number;
  /**
   * The minimum number of nodes that must fail at about the same time to suggest a partition.
   * `burstShare` must be reached too. Default 3.
   */
  readonly burstNodes: number;
  /**
   * The minimum fraction of the expected nodes that must fail at about the same time to suggest a
   * partition. `burstNodes` must be reached too. Default 0.2.
   */
  readonly burstShare: number;
}

const PARTITION_DEFAULTS: PartitionSettings = {
  threshold: 0.5,
  graceMs: 30_000,
  expectForMs: 600_000,
  burstNodes: 3,
  burstShare: 0.2,
};

/**
 * A change in the partition detector's state. The counts `reachable` and `expected` include the
 * local node. `lost` is the number of nodes that failed at about the same time.
 */
export type PartitionChange =
  | { readonly kind: 'suspected'; readonly lost: number; readonly reachable: number; readonly expected: number }
  | { readonly kind: 'detected'; readonly reachable: number; readonly expected: number; readonly isMinority: boolean }
  | { readonly kind: 'healed'; readonly reachable: number; readonly expected: number };

interface LossTimes {
  readonly nowMs: number;
  /** When the node's silence was first noticed, which is when it became suspect. */
  readonly silentSinceMs: number;
  /** Nodes that fell silent within this many milliseconds of each other count as lost together. */
  readonly windowMs: number;
}

/**
 * Tracks the nodes that the cluster is expected to have: the local node, the reachable nodes, and
 * the *missed* nodes, which have failed but are expected to come back. Not every failed node is
 * missed. Otherwise nodes that crash and restart under new ids would add up to a cluster size that
 * never existed.
 *
 * - A failed node is missed if it had been a member for at least twice the grace time. Two nodes
 *   are also both missed if they were members at the same time and failed within one grace time.
 * - A node is no longer missed if another node id appears at its address. The same holds if a new
 *   id appears on its host at about the time when it fell silent, or later. Each new id replaces
 *   one failed node.
 * - The expected number of nodes never exceeds the cluster's peak size in the last `expectForMs`.
 */
class ExpectedNodes {
  readonly #settings: PartitionSettings;
  readonly #reachableNodes = new Map<string, ReachableNode>();
  /** The failed nodes by id, in the order in which they failed. */
  readonly #lostNodes = new Map<string, LostNode>();
  readonly #peakSize = new PeakSize();

  constructor(settings: PartitionSettings) {
    this.#settings = settings;
  }

  /** The number of reachable nodes, including the local node. */
  get reachable(): number {
    return this.#reachableNodes.size + 1;
  }

  /** The number of nodes that the cluster is expected to have, including the local node. */
  get expected(): number {
    let missedCount = 0;
    for (const lostNode of this.#lostNodes.values()) if (lostNode.isMissed) missedCount += 1;
    return Math.max(this.reachable, Math.min(this.reachable + missedCount, this.#peakSize.of(this.reachable)));
  }

  /**
   * How many nodes failed in a burst (many at about the same time) and are still expected to come
   * back. The number shrinks as nodes return or are replaced. It becomes 0 once too few remain to
   * count as a burst.
   */
  get lostTogether(): number {
    const { reachable, expected } = this;
    let burstLossCount = 0;
    for (const lostNode of this.#lostNodes.values()) if (lostNode.isMissed && lostNode.isInBurst) burstLossCount += 1;
    const stillMissingCount = Math.min(burstLossCount, expected - reachable);
    return stillMissingCount >= this.#minBurstSize(expected) ? stillMissingCount : 0;
  }

  presentIds(): IterableIterator<string> {
    return this.#reachableNodes.keys();
  }

  *missedIds(): Generator<string> {
    for (const [nodeId, lostNode] of this.#lostNodes) if (lostNode.isMissed) yield nodeId;
  }

  missedSinceMs(nodeId: string): number | undefined {
    const lostNode = this.#lostNodes.get(nodeId);
    return lostNode?.isMissed ? lostNode.lostMs : undefined;
  }

  arrive(nodeId: string, address: string, nowMs: number): void {
    const reachableNode = this.#reachableNodes.get(nodeId);
    if (reachableNode !== undefined) {
      reachableNode.address = address;
      return;
    }
    this.#peakSize.record(this.reachable, nowMs);
    const lostNode = this.#lostNodes.get(nodeId);
    this.#lostNodes.delete(nodeId);
    const arrivedNode = {
      address,
      host: hostOf(address),
      sinceMs: lostNode?.sinceMs ?? nowMs,
      isReplacement: lostNode !== undefined,
    };
    this.#reachableNodes.set(nodeId, arrivedNode);
    if (lostNode === undefined) this.#replaceLostNode(arrivedNode);
  }

  lose(nodeId: string, { nowMs, silentSinceMs, windowMs }: LossTimes): void {
    const reachableNode = this.#reachableNodes.get(nodeId);
    if (reachableNode === undefined) return;
    this.#peakSize.record(this.reachable, nowMs);
    this.#reachableNodes.delete(nodeId);
    const { address, host, sinceMs } = reachableNode;
    const isMissed = silentSinceMs - sinceMs >= 2 * this.#settings.graceMs;
    const lostNode = { address, host, sinceMs, silentSinceMs, lostMs: nowMs, isMissed, isInBurst: false };
    if (this.#isReplaced(lostNode)) return;
    this.#markMissedTogether(lostNode);
    this.#lostNodes.set(nodeId, lostNode);
    this.#pruneLostNodes(nowMs);
    this.#markBurst(silentSinceMs, windowMs);
  }

  remove(nodeId: string, nowMs: number): void {
    this.#peakSize.record(this.reachable, nowMs);
    this.#reachableNodes.delete(nodeId);
    this.#lostNodes.delete(nodeId);
  }

  /** Forgets the failures and cluster sizes that are older than `expectForMs`. */
  expire(nowMs: number): void {
    const { expectForMs } = this.#settings;
    this.#peakSize.expire(nowMs - expectForMs);
    for (const [nodeId, { lostMs }] of this.#lostNodes) {
      if (nowMs - lostMs < expectForMs) return;
      this.#lostNodes.delete(nodeId);
    }
  }

  /**
   * Looks for earlier failures that are related to the failure of `lost`. Two failures are related
   * if both nodes were members at the same time, and they failed within `graceMs` of each other.
   * Both nodes are then marked as missed, which means that they are expected to come back.
   */
  #markMissedTogether(lost: LostNode): void {
    for (const otherLoss of this.#lostNodes.values()) {
      const overlapMs =
        Math.min(lost.silentSinceMs, otherLoss.silentSinceMs) - Math.max(lost.sinceMs, otherLoss.sinceMs);
      if (lost.lostMs - otherLoss.lostMs > this.#settings.graceMs || overlapMs < this.#detectionDelayMs) continue;
      lost.isMissed = true;
      otherLoss.isMissed = true;
    }
  }

  /**
   * Removes the lost node that a newly joined node replaces. That is a node that was lost at the
   * same address or, failing that, one that was lost on the same host.
   */
  #replaceLostNode(arrival: ReachableNode): void {
    let replacedNodeId: string | undefined;
    for (const [nodeId, lostNode] of this.#lostNodes) {
      if (lostNode.address === arrival.address) {
        replacedNodeId = nodeId;
        break;
      }
      if (replacedNodeId === undefined && this.#canReplace(arrival, lostNode)) replacedNodeId = nodeId;
    }
    if (replacedNodeId === undefined) return;
    arrival.isReplacement = true;
    this.#lostNodes.delete(replacedNodeId);
  }

  /** Whether a node that has just been declared failed has already restarted under another id. */
  #isReplaced(lost: LostNode): boolean {
    for (const reachableNode of this.#reachableNodes.values()) {
      if (reachableNode.address === lost.address) return true;
      if (!this.#canReplace(reachableNode, lost)) continue;
      reachableNode.isReplacement = true;
      return true;
    }
    return false;
  }

  #canReplace(present: ReachableNode, lost: LostNode): boolean {
    if (present.isReplacement || present.host === undefined || present.host !== lost.host) return false;
    return present.sinceMs > lost.sinceMs && present.sinceMs >= lost.silentSinceMs - this.#detectionDelayMs;
  }

  /**
   * An allowance for the delay between a node's crash and the moment when its silence is noticed.
   */
  get #detectionDelayMs(): number {
    return this.#settings.graceMs / 10;
  }

  /** Returns the minimum number of nodes that must fail together to count as a burst. */
  #minBurstSize(expected: number): number {
    return Math.max(this.#settings.burstNodes, this.#settings.burstShare * expected);
  }

  /**
   * Looks for a burst of failures around the time `silentSinceMs`. It checks two windows of
   * `windowMs` separately, one before and one after that time. If enough missed nodes fell silent
   * within one window, they are all marked as part of a burst.
   */
  #markBurst(silentSinceMs: number, windowMs: number): void {
    const earlierLosses: LostNode[] = [];
    const laterLosses: LostNode[] = [];
    for (const loss of this.#lostNodes.values()) {
      const distanceMs = loss.silentSinceMs - silentSinceMs;
      if (!loss.isMissed || Math.abs(distanceMs) > windowMs) continue;
      if (distanceMs <= 0) earlierLosses.push(loss);
      // Nodes are not always declared failed in the order in which they fell silent, because a
      // suspicion lasts longer when fewer nodes confirm it. A node that fell silent after
      // `silentSinceMs` may therefore be in the list already, so check the later window too.
      if (distanceMs >= 0) laterLosses.push(loss);
    }
    const minBurstSize = this.#minBurstSize(this.expected);
    for (const lossGroup of [earlierLosses, laterLosses])
      if (lossGroup.length >= minBurstSize) for (const loss of lossGroup) loss.isInBurst = true;
  }

  /**
   * Limits how many failed nodes are remembered. It first removes the nodes that failed more than
   * `graceMs` ago and are not expected to come back. It then removes the oldest failures, until
   * their number is at most the cluster's peak size.
   */
  #pruneLostNodes(nowMs: number): void {
    for (const [nodeId, lostNode] of this.#lostNodes) {
      if (nowMs - lostNode.lostMs <= this.#settings.graceMs) break;
      if (!lostNode.isMissed) this.#lostNodes.delete(nodeId);
    }
    const maxLostNodes = this.#peakSize.of(this.reachable);
    for (const nodeId of this.#lostNodes.keys()) {
      if (this.#lostNodes.size <= maxLostNodes) return;
      this.#lostNodes.delete(nodeId);
    }
  }
}

function hostOf(address: string): string | undefined {
  return parseAddress(address)?.host;
}

interface ReachableNode {
  address: string;
  readonly host: string | undefined;
  readonly sinceMs: number;
  /**
   * Whether this node has already replaced a lost node, or is itself a lost node that came back.
   * Such a node cannot replace another lost node.
   */
  isReplacement: boolean;
}

interface LostNode {
  readonly address: string;
  readonly host: string | undefined;
  readonly sinceMs: number;
  readonly silentSinceMs: number;
  readonly lostMs: number;
  isMissed: boolean;
  isInBurst: boolean;
}

/**
 * Tracks the cluster's largest size within a sliding time window. It uses a monotonic queue, which
 * grows only while the cluster shrinks.
 */
class PeakSize {
  /**
   * Earlier sizes of the cluster, with the time at which each ended. The oldest and largest is
   * first.
   */
  readonly #pastSizes: { readonly size: number; readonly untilMs: number }[] = [];

  /**
   * Records that the cluster had `size` nodes until now. Call this method just before the size
   * changes.
   */
  record(size: number, nowMs: number): void {
    for (
      let lastEntry = this.#pastSizes.at(-1);
      lastEntry !== undefined && lastEntry.size <= size;
      lastEntry = this.#pastSizes.at(-1)
    )
      this.#pastSizes.pop();
    this.#pastSizes.push({ size, untilMs: nowMs });
  }

  /** Returns the largest size in the window, including the cluster's current `size`. */
  of(size: number): number {
    return Math.max(size, this.#pastSizes[0]?.size ?? 0);
  }

  expire(sinceMs: number): void {
    while (this.#pastSizes[0] !== undefined && this.#pastSizes[0].untilMs <= sinceMs) this.#pastSizes.shift();
  }
}
