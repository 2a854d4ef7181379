import { isHalf, type Reach } from '../handoff/effects.ts';
import { baseSuspicionMs, type SwimSettings } from '../swim/settings.ts';
import type { Swim } from '../swim/swim.ts';

/**
 * Tells whether other nodes may be about to declare this one failed, or may have done so. Its times
 * are shorter than any suspicion.
 */
export class Presence {
  /** How often {@link update} must be called. */
  readonly intervalMs: number;
  reach: Reach = 'majority';
  /** See `HandoffView`. */
  lostCount = 0;
  heardCount = 1;
  readonly #swim: Swim;
  readonly #pauseMs: number;
  readonly #silenceMs: number;
  #updatedAt: number;
  #refutations: number;
  /** Since when each node has been watched by heartbeats. */
  #watchedSince = new Map<string, number>();
  #lastJoinedId: string | undefined;
  /** For each node, when the next node joined after it. */
  readonly #nextJoinAt = new Map<string, number>();

  constructor(swim: Swim, settings: SwimSettings, now: number) {
    this.#swim = swim;
    this.#pauseMs = (3 / 8) * baseSuspicionMs(settings);
    this.#silenceMs = Math.max(2 * this.#pauseMs, 2.5 * settings.heartbeatIntervalMs);
    this.intervalMs = this.#pauseMs / 4;
    this.#updatedAt = now;
    this.#refutations = swim.refutations;
  }

  /**
   * Whether this node was paused or suspected since the last update. Cheap enough for every call.
   */
  wasAbsent(now: number): boolean {
    return now - this.#updatedAt > this.#pauseMs || this.#swim.refutations !== this.#refutations;
  }

  recordJoin(nodeId: string, now: number): void {
    if (this.#lastJoinedId !== undefined) this.#nextJoinAt.set(this.#lastJoinedId, now);
    this.#nextJoinAt.delete(nodeId);
    this.#lastJoinedId = nodeId;
  }

  /** Returns how long this node was paused, if it {@link wasAbsent}. */
  update(now: number): number | undefined {
    const pausedMs = now - this.#updatedAt > this.#pauseMs ? now - this.#updatedAt : 0;
    const wasAbsent = this.wasAbsent(now);
    this.#updatedAt = now;
    this.#refutations = this.#swim.refutations;
    // A paused node has heard nothing, which says nothing about the others.
    if (pausedMs > 0 && this.reach === 'majority') this.#watchedSince.clear();
    this.#watchedSince = new Map(this.#swim.watched().map((nodeId) => [nodeId, this.#watchedSince.get(nodeId) ?? now]));
    for (const nodeId of this.#nextJoinAt.keys())
      if (this.#swim.node(nodeId) === undefined) this.#nextJoinAt.delete(nodeId);
    this.reach = this.#findReach(now);
    return wasAbsent ? pausedMs : undefined;
  }

  #findReach(now: number): Reach {
    const swim = this.#swim;
    const missed = this.#countLost(swim.partition.missedIds(now).map((nodeId) => swim.node(nodeId) ?? { nodeId }));
    // The watched nodes are a sample that shows a cut within seconds. Suspicions take longer, but
    // cover all nodes.
    const silent = [...this.#watchedSince].flatMap(([nodeId, since]) => {
      const node = swim.node(nodeId);
      return node && now - Math.max(since, node.lastContactMs ?? since) > this.#silenceMs ? [node] : [];
    });
    const { alive, suspect } = swim.stats();
    const unsuspected = silent.filter(({ state }) => state === 'alive');
    const suspected = suspect === 0 ? [] : swim.nodes().filter(({ state }) => state === 'suspect');
    const undecided = this.#countLost([...suspected, ...unsuspected]);
    this.lostCount = undecided + missed;
    this.heardCount = alive - unsuspected.length;
    if (missed > 1 && !swim.partition.hasQuorum(now)) return 'minority';
    if (isHalf(this.#countLost(silent), this.#watchedSince.size + 1 - silent.length)) return 'silent';
    return undecided > 0 && isHalf(this.lostCount, this.heardCount) ? 'silent' : 'majority';
  }

  /**
   * Counts silent or failed nodes, without those that seem to have restarted under a new id: they
   * have not been heard since the next node joined. Otherwise the processes of one node in a crash
   * loop would add up to half of the cluster. Each join replaces at most one node in this way.
   */
  #countLost(nodes: readonly { readonly nodeId: string; readonly lastContactMs?: number | undefined }[]): number {
    return nodes.filter(
      ({ nodeId, lastContactMs = Number.NEGATIVE_INFINITY }) =>
        (this.#nextJoinAt.get(nodeId) ?? lastContactMs) <= lastContactMs,
    ).length;
  }
}
