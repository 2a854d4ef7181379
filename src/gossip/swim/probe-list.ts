import { type Random, randomInteger } from '../../base/interfaces/environment.ts';
import { type Member, type MemberTable, shuffled } from './member.ts';
import { isActive } from './node-info.ts';

/**
 * Determines the order of probes by a shuffled round robin. Every member is probed once in each
 * round, so a failure is detected in bounded time (SWIM, section 4.3). A round does not begin with
 * the member that was probed last, unless there is no other member. In a cluster of three, each
 * peer is therefore probed in every second period, and never only in the third.
 */
export class ProbeList {
  readonly #table: MemberTable;
  readonly #random: Random;
  #roundNodeIds: string[] = [];
  readonly #idsInRound = new Set<string>();
  #nextIndex = 0;
  #lastProbedId: string | undefined;

  constructor(table: MemberTable, random: Random) {
    this.#table = table;
    this.#random = random;
  }

  /**
   * Inserts a member that has become active at a random position in the rest of the round. A member
   * that is already listed in the current round keeps its position.
   */
  add(nodeId: string): void {
    if (this.#idsInRound.has(nodeId)) return;
    this.#idsInRound.add(nodeId);
    const insertIndex = this.#nextIndex + randomInteger(this.#random, this.#roundNodeIds.length - this.#nextIndex + 1);
    // The member that had this position moves to the end, which is fine because the order is
    // random.
    const displacedId = this.#roundNodeIds[insertIndex];
    this.#roundNodeIds[insertIndex] = nodeId;
    if (displacedId !== undefined) this.#roundNodeIds.push(displacedId);
    // A forgotten member stays in the list until the round ends. Forged nodes can be added and
    // forgotten much faster than that. Start a new round if such stale entries have made the list
    // too long.
    if (this.#roundNodeIds.length > 2 * this.#table.size + MAX_STALE_ENTRIES) this.#beginRound();
  }

  next(): Member | undefined {
    if (this.#table.active.length === 0) return undefined;
    const member = this.#nextInRound();
    if (member !== undefined) return member;
    this.#beginRound();
    return this.#nextInRound();
  }

  #nextInRound(): Member | undefined {
    while (this.#nextIndex < this.#roundNodeIds.length) {
      const member = this.#table.get(this.#roundNodeIds[this.#nextIndex++] as string);
      if (member === undefined || !isActive(member.state)) continue;
      this.#lastProbedId = member.nodeId;
      return member;
    }
    return undefined;
  }

  #beginRound(): void {
    this.#roundNodeIds = shuffled(this.#table.active, this.#random).map((member) => member.nodeId);
    this.#nextIndex = 0;
    this.#idsInRound.clear();
    for (const nodeId of this.#roundNodeIds) this.#idsInRound.add(nodeId);
    const firstNodeId = this.#roundNodeIds[0];
    if (firstNodeId !== undefined && firstNodeId === this.#lastProbedId && this.#roundNodeIds.length > 1) {
      const swapIndex = 1 + randomInteger(this.#random, this.#roundNodeIds.length - 1);
      this.#roundNodeIds[0] = this.#roundNodeIds[swapIndex] as string;
      this.#roundNodeIds[swapIndex] = firstNodeId;
    }
  }
}

/** How many extra entries a round may have, for members that were forgotten since it began. */
const MAX_STALE_ENTRIES = 1_000;
