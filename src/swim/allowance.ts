import { keepRecent } from '../util/lists.ts';
import type { SwimContext } from './context.ts';

/**
 * How many more members this node takes on the word of others. Any member can make up nodes in gossip, but it cannot show a certificate for them.
 *
 * - A node that has just shown its certificate here always gets in, and so does any node while the view is small.
 * - Every other node that joins or comes back uses up a place. No place comes free when a member goes, because that can be a lie too.
 * - Places are earned by samples: random members are asked for their certificates (`vetting.ts`). Samples earn nothing once a ninth of the view is made up.
 */
export class Allowance {
  /** Since when nodes were turned away. Reset when this node asks another for what it has missed. */
  refusedSinceMs: number | undefined;
  readonly #context: SwimContext;
  readonly #hasSharedIdentity: () => boolean;
  /** When nodes last showed their certificates, the latest last. */
  readonly #provenAtMs = new Map<string, number>();
  /** Negative after samples that failed. */
  #places = RESERVE;

  constructor(context: SwimContext, hasSharedIdentity: () => boolean = () => false) {
    this.#context = context;
    this.#hasSharedIdentity = hasSharedIdentity;
  }

  /** Whether it is time for a sample. */
  get isLow(): boolean {
    return this.#places < RESERVE;
  }

  /** Whether so many samples have failed that it is no use waiting for places. */
  get isInDoubt(): boolean {
    return this.#places <= -MAX_DEBT / 2;
  }

  /** Whether any node would get in. */
  get hasPlace(): boolean {
    return this.#places > 0 || this.#isOpen;
  }

  /** Lets a node in, if there is a place for it. */
  take(nodeId: string, now: number): boolean {
    // Or a member could save up places, and spend them on top of a small view.
    if (this.#isOpen) this.#places = Math.min(this.#places, RESERVE);
    if (this.#isFree(nodeId, now)) return true;
    const hasPlace = this.#places > 0;
    if (hasPlace) this.#places -= 1;
    else this.refusedSinceMs ??= now;
    const { timers } = this.#context;
    if (this.isLow && !timers.isSet('vetting', 0)) timers.set('vetting', 0, 0);
    return hasPlace;
  }

  /** A sample is complete. Counting each answer at once would let the quick ones earn places before the silent ones count. */
  noteSample(answered: number, silent: number): void {
    this.#places = Math.max(-MAX_DEBT, this.#places + answered * PLACES_EARNED - silent * PLACES_LOST);
  }

  /** A node has shown its certificate over the reliable transport. */
  noteProof(nodeId: string, now: number): void {
    keepRecent(this.#provenAtMs, { key: nodeId, value: now, limit: MAX_PROOFS });
  }

  /** When a node last showed its certificate here. Undefined if it never did, or too many others have since. */
  provenAtMs(nodeId: string): number | undefined {
    return this.#provenAtMs.get(nodeId);
  }

  get #isOpen(): boolean {
    return this.#context.clusterSize < SMALL_VIEW || this.#hasSharedIdentity();
  }

  #isFree(nodeId: string, now: number): boolean {
    const provenAtMs = this.#provenAtMs.get(nodeId);
    return this.#isOpen || (provenAtMs !== undefined && now - provenAtMs < PROOF_LASTS_MS);
  }
}

/** Clusters of up to this many nodes take no samples. */
const SMALL_VIEW = 256;
/** Lets news of joins in while a sample is under way. */
const RESERVE = 64;
/** For each member that answers. Higher saves handshakes in large clusters, and lets more made-up nodes in. */
const PLACES_EARNED = 32;
const PLACES_LOST = 256;
/** Too much to make up by luck, and made up by 64 answers when the trouble is over. */
const MAX_DEBT = 2048;
/** Short, or a member could bring back all nodes that ever were here. */
const PROOF_LASTS_MS = 60_000;
const MAX_PROOFS = 1000;
