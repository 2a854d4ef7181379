import { hashText } from '../../base/util/hash-text.ts';
import type { Tags } from '../swim/node-info.ts';
import { MAX_WAIT_MS } from './effects.ts';
import { Outbox } from './outbox.ts';
import type { Rival } from './share.ts';
import { type Life, type Standing, wantsKeys } from './standing.ts';

/**
 * What gossip says of a node. One that is `ready` or `unready` has the service and matches its
 * filter; an `other` one does not.
 */
export type Sight = 'ready' | 'unready' | 'other' | 'failed' | 'left' | 'unknown';

/**
 * A `confession` says whether the peer has served keys of this worker. A `release` also says that
 * it has given them up.
 */
export interface Question {
  readonly id: number;
  readonly kind: 'confession' | 'release';
}

/**
 * What a worker knows of one process of another worker, which is its peer.
 *
 * | state | entered when | the peer has keys |
 * |---|---|---|
 * | `open` | the peer is new or back, or has sent a standing | if it claims them |
 * | `unreachable` | the peer was awaited, and silent for too long | if gossip calls it ready |
 * | `untagged` | the peer has no `@ownerOf`, or another filter | if gossip calls it ready |
 * | `failed` | gossip says so | no |
 *
 * Only the methods of this class change its fields. They keep these invariants:
 * - Only an `open` peer claims keys or has an open question. `#giveUp` clears both, so the worker
 *   never waits for the answer of a peer that it has given up.
 * - An `open` peer is never dead, and a dead peer is asked nothing until it returns.
 * - A standing replaces only an older standing, because messages can overtake each other.
 * - `stoodInAt` never decreases and is never cleared, because the peer may not have learned of it.
 * - Each standing of the peer ends its silence, so the wait for a peer that responds has no limit.
 */
export class KeyPeer implements Rival {
  readonly nodeId: string;
  readonly epoch: number;
  readonly address: string;
  readonly idHash: number;
  readonly outbox: Outbox = new Outbox();
  #tags: Tags = {};
  #state: PeerState = 'open';
  #sight: Sight = 'unknown';
  #standing: Standing | undefined;
  #question: Question | undefined;
  #stoodInAt: number | undefined;
  #silence: { readonly since: number; readonly isLogged: boolean } | undefined;
  /** When to stop waiting for gossip to confirm the peer's standing. */
  #syncAt: number | undefined;
  /**
   * The peer has failed, and did not respond while most other nodes did. It is asked nothing more.
   */
  #isDead = false;
  /** From the peer's standing, or presumed until the next one. */
  #claims = false;
  #heardAt = Number.NEGATIVE_INFINITY;

  /** `servedAt` is when this worker last served any key. An unknown peer may have held that key. */
  constructor({ nodeId, epoch, address }: Life, servedAt: number | undefined) {
    this.nodeId = nodeId;
    this.epoch = epoch;
    this.address = address;
    this.idHash = hashText(nodeId);
    this.#stoodInAt = servedAt;
  }

  get tags(): Tags {
    return this.#tags;
  }

  get state(): PeerState {
    return this.#state;
  }

  get sight(): Sight {
    return this.#sight;
  }

  /** The latest standing that the peer has sent. */
  get standing(): Standing | undefined {
    return this.#standing;
  }

  /** The question that the peer has yet to answer. */
  get question(): Question | undefined {
    return this.#question;
  }

  /** When this worker last served a key that the peer may have held. */
  get stoodInAt(): number | undefined {
    return this.#stoodInAt;
  }

  /** Since when the worker has waited for the peer without hearing from it, if it waits at all. */
  get silentSince(): number | undefined {
    return this.#silence?.since;
  }

  /** When to call {@link followSilence} again. */
  get silenceDueAt(): number {
    return this.#silence
      ? this.#silence.since + (this.#silence.isLogged ? MAX_WAIT_MS : WARN_AFTER_MS)
      : Number.POSITIVE_INFINITY;
  }

  /** When to call {@link needsViewSync} again. */
  get syncDueAt(): number {
    return this.#syncAt ?? Number.POSITIVE_INFINITY;
  }

  /** Whether this worker must leave it the keys for which it ranks higher. */
  get isRival(): boolean {
    return this.#state === 'open' ? this.#claims : this.#sight === 'ready';
  }

  /** Whether it is a rival that will keep its keys. */
  get isLastingRival(): boolean {
    return (
      this.isRival &&
      (this.#sight === 'ready' || this.#sight === 'unknown') &&
      (this.#state !== 'open' || wantsKeys(this.#standing?.phase ?? 'claiming'))
    );
  }

  /** Whether this worker serves its keys without its consent. */
  get isReplaced(): boolean {
    return (this.#state === 'failed' || this.#state === 'unreachable') && !this.isRival;
  }

  get busy(): readonly number[] {
    return (this.#state === 'open' && this.#standing?.busy) || [];
  }

  get mayHold(): boolean {
    return this.isRival || this.busy.length > 0;
  }

  /** Whether it is sent this worker's standings. */
  get takesPart(): boolean {
    if (this.#state === 'failed' || this.#state === 'untagged') return false;
    return this.#sight !== 'other' || this.mayHold || this.#question !== undefined;
  }

  /** Whether it has keys that callers may already send elsewhere. */
  get isReleasing(): boolean {
    return (
      this.#state === 'open' &&
      (this.busy.length > 0 || (this.#claims && (this.#sight !== 'ready' || !this.isLastingRival)))
    );
  }

  /** Whether gossip and its own standing disagree on whether it is ready. */
  get isAheadOfGossip(): boolean {
    return (
      this.#state === 'open' &&
      this.#standing !== undefined &&
      wantsKeys(this.#standing.phase) !== (this.#sight === 'ready')
    );
  }

  /** Whether the peer has been heard at or after `time`. An untagged peer is never waited for. */
  hasRespondedSince(time: number): boolean {
    return this.#heardAt >= time || this.#state === 'untagged';
  }

  /** Takes what gossip says. Returns true if the peer is back from a failure. */
  see(sight: Sight, now: number): boolean {
    const [before, state] = [this.#sight, this.#state];
    if (sight === before) return false;
    this.#sight = sight;
    // A peer that has just been answered relies on that, and gossip may only be late with its
    // refutation. So it is asked once more.
    if (sight === 'failed' && state === 'open' && now - this.#heardAt < LATE_GOSSIP_MS) this.outbox.refresh();
    else if (sight === 'failed') this.#giveUp('failed');
    else if (sight === 'ready' || state === 'failed' || (state === 'unreachable' && before === 'ready'))
      this.presumeClaim();
    return state === 'failed' && this.#state === 'open';
  }

  /** Takes the tags that gossip reports for the peer. */
  seeTags(tags: Tags): void {
    this.#tags = tags;
  }

  /** Leaves the peer its keys until it says otherwise. */
  presumeClaim(): void {
    if (!this.#claims) this.outbox.refresh();
    this.#claims = true;
    this.#state = 'open';
    this.#isDead = false;
  }

  /** Whether a standing is newer than the last one that the peer was heard with. */
  isNewer({ sequence }: Standing): boolean {
    return sequence > (this.#standing?.sequence ?? 0);
  }

  /** Takes a standing for which {@link isNewer} holds. `ownEpoch` is that of this worker. */
  hear(standing: Standing, ownEpoch: number, now: number): void {
    this.#heardAt = now;
    this.#standing = standing;
    this.#state = 'open';
    this.#isDead = false;
    this.#claims = standing.claims;
    this.#silence = undefined;
    if (this.#sight === 'unknown') this.#tags = standing.tags;
    const isAnswer = standing.toEpoch === ownEpoch && standing.answers === this.#question?.id;
    if (isAnswer && (standing.hasReleased || this.#question?.kind === 'confession')) this.#question = undefined;
  }

  /**
   * Puts a question to the peer if it takes part. A failed peer gets one request too, because it
   * may be this worker that was cut off.
   */
  ask(kind: Question['kind'], nextId: () => number): void {
    if (this.#state === 'failed' && !this.#isDead) this.#state = 'open';
    if (this.#state === 'open' && this.takesPart) this.#question = { id: nextId(), kind };
  }

  /** This worker does not want its keys any more, so the peer need not release them. */
  withdrawClaim(): void {
    if (this.#question?.kind === 'release') this.#question = undefined;
  }

  /** This worker has served a key that the peer may have held. */
  recordTakeover(now: number): void {
    this.#stoodInAt = now;
  }

  /** The peer has shown that it does not share its keys with this worker. */
  markUntagged(): void {
    this.#giveUp('untagged');
  }

  /** A request to the peer has failed. That confirms the failure, if gossip has reported one. */
  recordFailedRequest(hasMajority: boolean): void {
    if (this.#sight !== 'failed') return;
    this.#giveUp('failed');
    this.#isDead = hasMajority;
  }

  /** Gives the peer up if it has not responded to the open question. */
  giveUpIfUnanswered(): void {
    if (this.#question && this.#standing?.answers !== this.#question.id)
      this.#giveUp(this.#sight === 'failed' ? 'failed' : 'unreachable');
  }

  /** This worker did not run for `pausedMs`, so that time does not count as the peer's silence. */
  discountPause(pausedMs: number): void {
    if (this.#silence) this.#silence = { ...this.#silence, since: this.#silence.since + pausedMs };
  }

  /** Counts the peer's silence from `since`, as the rest of a wait that has been logged already. */
  continueWait(since: number): void {
    this.#silence = { since, isLogged: true };
  }

  /** Limits the wait for a silent peer, and in the end gives the peer up. Returns what to log. */
  followSilence(wantsKeys: boolean, now: number): 'silentPeer' | 'unreachablePeer' | undefined {
    const isAwaited = this.#question !== undefined || (wantsKeys && this.isReleasing);
    this.#silence = isAwaited ? (this.#silence ?? { since: now, isLogged: false }) : undefined;
    if (this.#silence === undefined || now < this.silenceDueAt) return undefined;
    if (now >= this.#silence.since + MAX_WAIT_MS) {
      this.#giveUp('unreachable');
      return 'unreachablePeer';
    }
    this.continueWait(this.#silence.since);
    return 'silentPeer';
  }

  /** Returns true once when gossip has contradicted the peer's own standing for `waitMs`. */
  needsViewSync(waitMs: number, now: number): boolean {
    this.#syncAt = this.isAheadOfGossip ? (this.#syncAt ?? now + waitMs) : undefined;
    if (now < this.syncDueAt) return false;
    this.#syncAt = Number.POSITIVE_INFINITY;
    return true;
  }

  /** Stops waiting for the peer. */
  #giveUp(state: Exclude<PeerState, 'open'>): void {
    this.#state = state;
    this.#claims = false;
    this.#question = undefined;
    this.#silence = undefined;
  }
}

type PeerState = 'open' | 'unreachable' | 'untagged' | 'failed';

const LATE_GOSSIP_MS = 3_000;
const WARN_AFTER_MS = 5_000;
