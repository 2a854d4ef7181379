import { mix } from '../pool/routing/rendezvous.ts';
import type { Tags } from '../swim/node-info.ts';
import type { Life } from './standing.ts';

/** A worker that competes for keys. */
export interface Rival extends Life {
  readonly idHash: number;
  readonly tags: Tags;
}

/**
 * Whether `one` gets a key before `other` does. Agrees with `chooseByHash`, whatever the other
 * workers are.
 */
export function outranks(one: Rival, other: Rival, hash: number): boolean {
  return one.idHash === other.idHash ? one.nodeId < other.nodeId : mix(hash ^ one.idHash) > mix(hash ^ other.idHash);
}

interface ShareParts {
  /** False if the worker takes no keys. */
  readonly isOwner: boolean;
  readonly rivals: readonly Rival[];
  /** The keys that other workers have yet to release. */
  readonly withheld: readonly number[];
  /** The keys whose handlers run here. */
  readonly running: readonly number[];
}

/** The keys of one worker at one moment, by their hashes. Immutable. */
export class Share {
  readonly isOwner: boolean;
  /** The keys that the worker has lost, and keeps until their handlers have ended. */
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

  /** Whether new calls for the key may run. */
  owns(hash: number): boolean {
    return this.#wins(hash) && (this.#withheld.size === 0 || !this.#withheld.has(hash));
  }

  /** Whether the worker may have the key's state. */
  holds(hash: number): boolean {
    return this.owns(hash) || this.busy.has(hash);
  }

  get isEmpty(): boolean {
    return !this.isOwner && this.busy.size === 0;
  }

  /** Whether it owns no key for which this worker is outranked by `rival`. */
  yieldsTo(rival: Rival): boolean {
    return !this.isOwner || this.#rivals.has(rival);
  }

  /** Undefined if there is no worker, or the key is still on its way here. */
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
