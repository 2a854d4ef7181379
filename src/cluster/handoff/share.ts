import { mix } from '../pool/routing/rendezvous.ts';
import type { Tags } from '../swim/node-info.ts';
import type { Life } from './standing.ts';

/** A worker that competes for keys. */
export interface Rival extends Life {
  readonly idHash: number;
  readonly tags: Tags;
}

/**
 * Whether `one` ranks higher than `other` for a key, by rendezvous hashing. This must agree with
 * `chooseByHash`, which callers use to find the key's owner.
 */
export function outranks(one: Rival, other: Rival, hash: number): boolean {
  return one.idHash === other.idHash ? one.nodeId < other.nodeId : mix(hash ^ one.idHash) > mix(hash ^ other.idHash);
}

interface ShareParts {
  /** False if the local worker takes no keys at all. */
  readonly isOwner: boolean;
  /** The other workers that compete for keys. */
  readonly rivals: readonly Rival[];
  /** The keys that their previous owners have not released yet. */
  readonly withheld: readonly number[];
  /** The keys whose handlers are running on the local worker. */
  readonly running: readonly number[];
}

/** An immutable snapshot of the keys that the local worker owns. A key is given by its hash. */
export class Share {
  readonly isOwner: boolean;
  /** The keys that the local worker has lost, but keeps until their handlers have ended. */
  readonly busy: ReadonlySet<number>;
  readonly #self: Rival;
  readonly #rivals: ReadonlySet<Rival>;
  readonly #withheld: ReadonlySet<number>;

  constructor(self: Rival, { isOwner, rivals, withheld, running }: ShareParts = NO_KEYS) {
    this.#self = self;
    this.isOwner = isOwner;
    this.#rivals = new Set(rivals);
    this.#withheld = new Set(withheld.filter((hash) => this.#wins(hash)));
    this.busy = new Set(running.filter((hash) => !this.owns(hash)));
  }

  /** Whether new calls for the key may start on the local worker. */
  owns(hash: number): boolean {
    return this.#wins(hash) && (this.#withheld.size === 0 || !this.#withheld.has(hash));
  }

  /**
   * Whether the local worker may have the key's state, either because it owns the key or because a
   * handler for the key is still running.
   */
  holds(hash: number): boolean {
    return this.owns(hash) || this.busy.has(hash);
  }

  get isEmpty(): boolean {
    return !this.isOwner && this.busy.size === 0;
  }

  /** Whether this assignment leaves out every key for which `claimant` ranks higher. */
  yieldsTo(rival: Rival): boolean {
    return !this.isOwner || this.#rivals.has(rival);
  }

  /**
   * Returns the owner of a key. Returns undefined if there is no worker, or while the key is moving
   * to the local worker.
   */
  ownerOf(hash: number): Rival | undefined {
    if (this.holds(hash)) return this.#self;
    if (this.#withheld.has(hash)) return undefined;
    let best: Rival | undefined;
    for (const rival of this.#rivals) if (best === undefined || outranks(rival, best, hash)) best = rival;
    return best;
  }

  equals(other: Share): boolean {
    return (
      this.isOwner === other.isOwner &&
      isSameSet(this.#rivals, other.#rivals) &&
      isSameSet(this.#withheld, other.#withheld) &&
      isSameSet(this.busy, other.busy)
    );
  }

  #wins(hash: number): boolean {
    if (!this.isOwner) return false;
    for (const rival of this.#rivals) if (outranks(rival, this.#self, hash)) return false;
    return true;
  }
}

function isSameSet<T>(one: ReadonlySet<T>, other: ReadonlySet<T>): boolean {
  return one.size === other.size && [...one].every((item) => other.has(item));
}

const NO_KEYS: ShareParts = { isOwner: false, rivals: [], withheld: [], running: [] };
