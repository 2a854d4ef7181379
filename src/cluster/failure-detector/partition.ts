import { expectNumber } from '../../base/errors/expect.ts';
import { parseAddress } from '../../base/util/address.ts';

/**
 * Notices that this node can reach only part of the cluster. A hint, not consensus: no node can
 * tell a partition from a crash of the others.
 *
 * The cluster counts as split if at most `threshold` of the expected nodes is reachable, or if many
 * were lost together and are still missed. The first is how a smaller side finds out, the second
 * how the larger side does.
 * ```
 * whole       -> doubtful     split                               (suspected, if many were lost together)
 * doubtful    -> whole        not split any more
 *             -> partitioned  the grace time is over              (detected)
 * partitioned -> partitioned  this side became the minority       (detected, once more)
 *             -> whole        the others came back, were replaced, or left for good   (healed)
 * ```
 * The minority is the smaller side, and at exactly half the side without the lowest node id. Times
 * are monotonic milliseconds.
 */
export class PartitionDetector {
  readonly #settings: PartitionSettings;
  readonly #nodeId: string;
  readonly #nodes: ExpectedNodes;
  #doubtfulSinceMs: number | undefined;
  #isPartitioned = false;
  /** The present loss of many nodes was reported. */
  #isSuspected = false;
  /** The last verdict was that this side is the minority. */
  #isMinorityTold = false;

  /** `nodeId`: this node. @throws RpcError `INVALID_ARGUMENT` for settings that make no sense. */
  constructor(nodeId: string, options: Partial<PartitionSettings> = {}) {
    this.#nodeId = nodeId;
    this.#settings = { ...DEFAULTS, ...options };
    expectNumber('threshold', this.#settings.threshold, 0);
    expectNumber('graceMs', this.#settings.graceMs, 0);
    expectNumber('expectForMs', this.#settings.expectForMs, 0);
    expectNumber('burstNodes', this.#settings.burstNodes, 1);
    expectNumber('burstShare', this.#settings.burstShare, 0);
    this.#nodes = new ExpectedNodes(this.#settings);
  }

  /** A node is alive or suspect, at this RPC address. May be repeated. */
  noteReachable(nodeId: string, address: string, nowMs: number): void {
    this.#nodes.arrive(nodeId, address, nowMs);
  }

  noteLost(nodeId: string, times: LossTimes): void {
    this.#nodes.lose(nodeId, times);
  }

  /** A node left, so it is no longer expected. A failed node that is merely forgotten still is. */
  noteGone(nodeId: string, nowMs: number): void {
    this.#nodes.remove(nodeId, nowMs);
  }

  /** Whether a partition was detected and is not over. */
  get isPartitioned(): boolean {
    return this.#isPartitioned;
  }

  /** True for a node that failed and is still expected. It should not be forgotten. */
  isMissed(nodeId: string, nowMs: number): boolean {
    const lostMs = this.#nodes.missedSinceMs(nodeId);
    return lostMs !== undefined && (this.#isPartitioned || nowMs - lostMs < this.#settings.expectForMs);
  }

  /**
   * This process was blocked for `byMs` and could hear no other node, so that time does not count
   * towards the grace time.
   */
  shift(byMs: number): void {
    if (this.#doubtfulSinceMs !== undefined) this.#doubtfulSinceMs += byMs;
  }

  /**
   * Whether this side reaches more than half of the expected nodes, or exactly half with the lowest
   * node id. Ignores the grace time.
   */
  hasQuorum(nowMs: number): boolean {
    const { reachable, expected } = this.#nodesAt(nowMs);
    return reachable === expected || !this.#isMinority(reachable, expected);
  }

  /** Nodes that are away and expected. */
  missedIds(nowMs: number): readonly string[] {
    return [...this.#nodesAt(nowMs).missedIds()];
  }

  /** The next change of the verdict, if there is one. Call it until there is none. */
  evaluate(nowMs: number): PartitionChange | undefined {
    const nodes = this.#nodesAt(nowMs);
    const { reachable, expected } = nodes;
    const lost = reachable === expected ? 0 : nodes.lostTogether;
    const { threshold } = this.#settings;
    if (threshold === 0 || reachable === expected || (lost === 0 && reachable > expected * threshold))
      return this.#beWhole(reachable, expected);
    this.#doubtfulSinceMs ??= nowMs;
    if (this.#isPartitioned)
      return this.#isMinorityTold || !this.#isMinority(reachable, expected) ? undefined : this.#detect();
    if (lost > 0 && !this.#isSuspected) {
      this.#isSuspected = true;
      return { kind: 'suspected', lost, reachable, expected };
    }
    return nowMs < (this.deadlineMs ?? 0) ? undefined : this.#detect();
  }

  /** When to evaluate again even if nothing happens: the end of the grace time. */
  get deadlineMs(): number | undefined {
    return this.#isPartitioned || this.#doubtfulSinceMs === undefined
      ? undefined
      : this.#doubtfulSinceMs + this.#settings.graceMs;
  }

  /** During a partition, no node stops being expected just because time passes. */
  #nodesAt(nowMs: number): ExpectedNodes {
    if (!this.#isPartitioned) this.#nodes.expire(nowMs);
    return this.#nodes;
  }

  #detect(): PartitionChange {
    const { reachable, expected } = this.#nodes;
    const isMinority = this.#isMinority(reachable, expected);
    this.#isPartitioned = true;
    this.#isMinorityTold = isMinority;
    return { kind: 'detected', reachable, expected, isMinority };
  }

  #beWhole(reachable: number, expected: number): PartitionChange | undefined {
    const wasPartitioned = this.#isPartitioned;
    this.#doubtfulSinceMs = undefined;
    this.#isSuspected = false;
    this.#isPartitioned = false;
    return wasPartitioned ? { kind: 'healed', reachable, expected } : undefined;
  }

  #isMinority(reachable: number, expected: number): boolean {
    if (reachable * 2 !== expected) return reachable * 2 < expected;
    return lowest(this.#nodes.missedIds()) < lowest([this.#nodeId, ...this.#nodes.presentIds()]);
  }
}

function lowest(nodeIds: Iterable<string>): string {
  let result: string | undefined;
  for (const nodeId of nodeIds) if (result === undefined || nodeId < result) result = nodeId;
  return result ?? '';
}

/** When a cluster counts as split. */
export interface PartitionSettings {
  /**
   * A partition is detected if at most this share of the expected nodes is reachable, or if many
   * were lost together. 0 turns detection off. Default 0.5.
   */
  readonly threshold: number;
  /**
   * How long that must last, in milliseconds. Longer ignores more crashes of many nodes that are
   * soon repaired. Default 30,000.
   */
  readonly graceMs: number;
  /**
   * How long a failed node is expected, in milliseconds. Never more nodes are expected than were
   * there at once in this time. During a partition neither runs out. Default 600,000.
   */
  readonly expectForMs: number;
  /** Many nodes are lost at once if there are at least this many. Default 3. */
  readonly burstNodes: number;
  /** And at least this share of the expected nodes. Default 0.2. */
  readonly burstShare: number;
}

const DEFAULTS: PartitionSettings = {
  threshold: 0.5,
  graceMs: 30_000,
  expectForMs: 600_000,
  burstNodes: 3,
  burstShare: 0.2,
};

/**
 * A change of the verdict. `reachable` and `expected` include this node. `lost` is how many nodes
 * were lost together.
 */
export type PartitionChange =
  | { readonly kind: 'suspected'; readonly lost: number; readonly reachable: number; readonly expected: number }
  | { readonly kind: 'detected'; readonly reachable: number; readonly expected: number; readonly isMinority: boolean }
  | { readonly kind: 'healed'; readonly reachable: number; readonly expected: number };

/** When a node failed. */
interface LossTimes {
  readonly nowMs: number;
  /** When its silence was first noticed. */
  readonly silentSinceMs: number;
  /** Nodes that fell silent within this time of each other were lost together. */
  readonly windowMs: number;
}

/**
 * The nodes that should be there: this one, those that are, and lost ones that are missed. Not
 * every lost node is missed. Otherwise nodes that crash and come back under new names would add up
 * to a cluster that never existed.
 *
 * - A node is missed if it had been there for two grace times. Two nodes are missed if they were
 *   there side by side and were lost within one grace time.
 * - It is no longer missed if another name turns up at its address, or a new name on its host about
 *   when it fell silent or later. Each new name replaces one lost node.
 * - Never more nodes are expected than were there at once in the last `expectForMs`.
 */
class ExpectedNodes {
  readonly #settings: PartitionSettings;
  readonly #present = new Map<string, Present>();
  /** In the order of losing. */
  readonly #lost = new Map<string, Lost>();
  readonly #peak = new PeakSize();

  constructor(settings: PartitionSettings) {
    this.#settings = settings;
  }

  /** Nodes within reach, this one included. */
  get reachable(): number {
    return this.#present.size + 1;
  }

  /** Nodes that should be there, this one included. */
  get expected(): number {
    let missed = 0;
    for (const lost of this.#lost.values()) if (lost.isMissed) missed += 1;
    return Math.max(this.reachable, Math.min(this.reachable + missed, this.#peak.of(this.reachable)));
  }

  /**
   * How many nodes were lost in a burst and are still missed. 0 if so many were replaced or came
   * back that it no longer is a burst.
   */
  get lostTogether(): number {
    const { reachable, expected } = this;
    let count = 0;
    for (const lost of this.#lost.values()) if (lost.isMissed && lost.isInBurst) count += 1;
    const standing = Math.min(count, expected - reachable);
    return standing >= this.#burstSize(expected) ? standing : 0;
  }

  presentIds(): IterableIterator<string> {
    return this.#present.keys();
  }

  *missedIds(): Generator<string> {
    for (const [nodeId, lost] of this.#lost) if (lost.isMissed) yield nodeId;
  }

  missedSinceMs(nodeId: string): number | undefined {
    const lost = this.#lost.get(nodeId);
    return lost?.isMissed ? lost.lostMs : undefined;
  }

  arrive(nodeId: string, address: string, nowMs: number): void {
    const present = this.#present.get(nodeId);
    if (present !== undefined) {
      present.address = address;
      return;
    }
    this.#peak.note(this.reachable, nowMs);
    const lost = this.#lost.get(nodeId);
    this.#lost.delete(nodeId);
    const arrival = {
      address,
      host: hostOf(address),
      sinceMs: lost?.sinceMs ?? nowMs,
      isReplacement: lost !== undefined,
    };
    this.#present.set(nodeId, arrival);
    if (lost === undefined) this.#replaceOne(arrival);
  }

  lose(nodeId: string, { nowMs, silentSinceMs, windowMs }: LossTimes): void {
    const present = this.#present.get(nodeId);
    if (present === undefined) return;
    this.#peak.note(this.reachable, nowMs);
    this.#present.delete(nodeId);
    const { address, host, sinceMs } = present;
    const isMissed = silentSinceMs - sinceMs >= 2 * this.#settings.graceMs;
    const lost = { address, host, sinceMs, silentSinceMs, lostMs: nowMs, isMissed, isInBurst: false };
    if (this.#isReplaced(lost)) return;
    this.#missTogether(lost);
    this.#lost.set(nodeId, lost);
    this.#bound(nowMs);
    this.#markBurst(silentSinceMs, windowMs);
  }

  remove(nodeId: string, nowMs: number): void {
    this.#peak.note(this.reachable, nowMs);
    this.#present.delete(nodeId);
    this.#lost.delete(nodeId);
  }

  /** Forgets what happened more than `expectForMs` ago. */
  expire(nowMs: number): void {
    const { expectForMs } = this.#settings;
    this.#peak.expire(nowMs - expectForMs);
    for (const [nodeId, { lostMs }] of this.#lost) {
      if (nowMs - lostMs < expectForMs) return;
      this.#lost.delete(nodeId);
    }
  }

  /** Two nodes that were there side by side and are lost within one grace time are both missed. */
  #missTogether(lost: Lost): void {
    for (const other of this.#lost.values()) {
      const togetherMs = Math.min(lost.silentSinceMs, other.silentSinceMs) - Math.max(lost.sinceMs, other.sinceMs);
      if (lost.lostMs - other.lostMs > this.#settings.graceMs || togetherMs < this.#noticeMs) continue;
      lost.isMissed = true;
      other.isMissed = true;
    }
  }

  /**
   * A newcomer replaces a node that was lost at its address, or else one that was lost on its host.
   */
  #replaceOne(arrival: Present): void {
    let replaced: string | undefined;
    for (const [nodeId, lost] of this.#lost) {
      if (lost.address === arrival.address) {
        replaced = nodeId;
        break;
      }
      if (replaced === undefined && this.#canReplace(arrival, lost)) replaced = nodeId;
    }
    if (replaced === undefined) return;
    arrival.isReplacement = true;
    this.#lost.delete(replaced);
  }

  /** True if the node had started again under another name before its failure was known. */
  #isReplaced(lost: Lost): boolean {
    for (const present of this.#present.values()) {
      if (present.address === lost.address) return true;
      if (!this.#canReplace(present, lost)) continue;
      present.isReplacement = true;
      return true;
    }
    return false;
  }

  #canReplace(present: Present, lost: Lost): boolean {
    if (present.isReplacement || present.host === undefined || present.host !== lost.host) return false;
    return present.sinceMs > lost.sinceMs && present.sinceMs >= lost.silentSinceMs - this.#noticeMs;
  }

  /** How long it may take until silence is noticed. */
  get #noticeMs(): number {
    return this.#settings.graceMs / 10;
  }

  /** How many nodes lost together are a burst. */
  #burstSize(expected: number): number {
    return Math.max(this.#settings.burstNodes, this.#settings.burstShare * expected);
  }

  /**
   * Marks the nodes that were lost together with the one that fell silent at `silentSinceMs`, if
   * they are enough for a burst.
   */
  #markBurst(silentSinceMs: number, windowMs: number): void {
    const before: Lost[] = [];
    const after: Lost[] = [];
    for (const loss of this.#lost.values()) {
      const distanceMs = loss.silentSinceMs - silentSinceMs;
      if (!loss.isMissed || Math.abs(distanceMs) > windowMs) continue;
      if (distanceMs <= 0) before.push(loss);
      // Suspicions last longer the fewer nodes share them, so nodes need not fail in the order in
      // which they fell silent.
      if (distanceMs >= 0) after.push(loss);
    }
    const atLeast = this.#burstSize(this.expected);
    for (const group of [before, after]) if (group.length >= atLeast) for (const loss of group) loss.isInBurst = true;
  }

  /**
   * Forgets losses that will never be missed, then the oldest, so that no more are remembered than
   * could be missed.
   */
  #bound(nowMs: number): void {
    for (const [nodeId, lost] of this.#lost) {
      if (nowMs - lost.lostMs <= this.#settings.graceMs) break;
      if (!lost.isMissed) this.#lost.delete(nodeId);
    }
    const limit = this.#peak.of(this.reachable);
    for (const nodeId of this.#lost.keys()) {
      if (this.#lost.size <= limit) return;
      this.#lost.delete(nodeId);
    }
  }
}

function hostOf(address: string): string | undefined {
  return parseAddress(address)?.host;
}

interface Present {
  address: string;
  readonly host: string | undefined;
  readonly sinceMs: number;
  /** It has replaced a lost node, or came back itself, so it cannot replace another one. */
  isReplacement: boolean;
}

interface Lost {
  readonly address: string;
  readonly host: string | undefined;
  readonly sinceMs: number;
  readonly silentSinceMs: number;
  readonly lostMs: number;
  isMissed: boolean;
  /** It was lost together with many others. */
  isInBurst: boolean;
}

/**
 * The largest size that the cluster had within a window of time. Uses memory only while the cluster
 * shrinks.
 */
class PeakSize {
  /** Sizes, and until when the cluster had them. The oldest and largest first. */
  readonly #past: { readonly size: number; readonly untilMs: number }[] = [];

  /** The cluster had `size` until now, and is about to change. */
  note(size: number, nowMs: number): void {
    for (let last = this.#past.at(-1); last !== undefined && last.size <= size; last = this.#past.at(-1))
      this.#past.pop();
    this.#past.push({ size, untilMs: nowMs });
  }

  /** The peak, given the present size. */
  of(size: number): number {
    return Math.max(size, this.#past[0]?.size ?? 0);
  }

  expire(sinceMs: number): void {
    while (this.#past[0] !== undefined && this.#past[0].untilMs <= sinceMs) this.#past.shift();
  }
}
