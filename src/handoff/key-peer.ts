import type { Tags } from '../swim/node-info.ts';
import { hashText } from '../util/hash-text.ts';
import { Outbox } from './outbox.ts';
import type { Rival } from './share.ts';
import { type Life, type Standing, wantsKeys } from './standing.ts';

/** What gossip says of a node. One that is `ready` or `unready` has the service and matches its filter; an `other` one does not. */
export type Sight = 'ready' | 'unready' | 'other' | 'failed' | 'left' | 'unknown';

/** A `confession` says whether the peer has served keys of this worker. A `release` also says that it has given them up. */
export interface Question {
  readonly id: number;
  readonly kind: 'confession' | 'release';
}

/**
 * What a worker knows of one life of another worker. Any standing of the peer makes it `open`.
 *
 * | state | entered when | it has keys |
 * |---|---|---|
 * | `open` | it is new, or back | if it claims them |
 * | `unreachable` | it was awaited and silent for too long | if gossip calls it ready |
 * | `untagged` | it takes no part: it has no `@ownerOf`, or another filter | if gossip calls it ready |
 * | `failed` | gossip says so | no |
 */
export class KeyPeer implements Rival {
  readonly nodeId: string;
  readonly epoch: number;
  readonly address: string;
  readonly idHash: number;
  readonly outbox: Outbox = new Outbox();
  tags: Tags = {};
  state: 'open' | 'unreachable' | 'untagged' | 'failed' = 'open';
  sight: Sight = 'unknown';
  /** Its latest standing. */
  standing: Standing | undefined;
  question: Question | undefined;
  /** When this worker last served a key that the peer may have held. */
  stoodInAt: number | undefined;
  /** Set while it is awaited, and cleared by each of its standings. */
  silence: { since: number; isLogged: boolean } | undefined;
  /** When to stop waiting for gossip to confirm its standing. */
  syncAt: number | undefined;
  /** The peer has failed, and did not respond while most other nodes did. It is asked nothing more. */
  isDead = false;
  /** From its standing, or presumed until the next one. */
  #claims = false;
  #heardAt = Number.NEGATIVE_INFINITY;

  constructor({ nodeId, epoch, address }: Life) {
    this.nodeId = nodeId;
    this.epoch = epoch;
    this.address = address;
    this.idHash = hashText(nodeId);
  }

  /** Whether this worker must leave it the keys for which it ranks higher. */
  get isRival(): boolean {
    return this.state === 'open' ? this.#claims : this.sight === 'ready';
  }

  /** Whether it is a rival that will keep its keys. */
  get isLastingRival(): boolean {
    return (
      this.isRival &&
      (this.sight === 'ready' || this.sight === 'unknown') &&
      (this.state !== 'open' || wantsKeys(this.standing?.phase ?? 'claiming'))
    );
  }

  /** Whether this worker serves its keys without its consent. */
  get isReplaced(): boolean {
    return (this.state === 'failed' || this.state === 'unreachable') && !this.isRival;
  }

  get busy(): readonly number[] {
    return (this.state === 'open' && this.standing?.busy) || [];
  }

  get mayHold(): boolean {
    return this.isRival || this.busy.length > 0;
  }

  /** Whether it is sent this worker's standings. */
  get takesPart(): boolean {
    if (this.state === 'failed' || this.state === 'untagged') return false;
    return this.sight !== 'other' || this.mayHold || this.question !== undefined;
  }

  /** Whether it has keys that callers may already send elsewhere. */
  get isReleasing(): boolean {
    return this.state === 'open' && (this.busy.length > 0 || (this.#claims && (this.sight !== 'ready' || !this.isLastingRival)));
  }

  /** Whether gossip and its own standing disagree on whether it is ready. */
  get isAheadOfGossip(): boolean {
    return this.state === 'open' && this.standing !== undefined && wantsKeys(this.standing.phase) !== (this.sight === 'ready');
  }

  /** Takes what gossip says. Returns true if the peer is back from a failure. */
  see(sight: Sight, now: number): boolean {
    const { sight: before, state } = this;
    if (sight === before) return false;
    this.sight = sight;
    // A peer that has just been answered relies on that, and gossip may only be late with its refutation. So it is asked once more.
    if (sight === 'failed' && state === 'open' && now - this.#heardAt < LATE_GOSSIP_MS) this.outbox.refresh();
    else if (sight === 'failed') this.giveUp('failed');
    else if (sight === 'ready' || state === 'failed' || (state === 'unreachable' && before === 'ready')) this.presumeClaim();
    return state === 'failed' && this.state === 'open';
  }

  /** Leaves the peer its keys until it says otherwise. */
  presumeClaim(): void {
    if (!this.#claims) this.outbox.refresh();
    this.#claims = true;
    this.state = 'open';
    this.isDead = false;
  }

  /** Takes a standing that is newer than the last. `ownEpoch` is that of this worker. */
  hear(standing: Standing, ownEpoch: number, now: number): void {
    this.#heardAt = now;
    this.standing = standing;
    this.state = 'open';
    this.isDead = false;
    this.#claims = standing.claims;
    this.silence = undefined;
    if (this.sight === 'unknown') this.tags = standing.tags;
    const isAnswer = standing.toEpoch === ownEpoch && standing.answers === this.question?.id;
    if (isAnswer && (standing.hasReleased || this.question?.kind === 'confession')) this.question = undefined;
  }

  /** Stops waiting for the peer. */
  giveUp(state: Exclude<KeyPeer['state'], 'open'>): void {
    this.state = state;
    this.#claims = false;
    this.question = undefined;
    this.silence = undefined;
  }
}

const LATE_GOSSIP_MS = 3_000;
