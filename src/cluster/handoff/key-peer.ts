import { hashText } from '../../base/util/hash-text.ts';
import type { Tags } from '../swim/node-info.ts';
import { MAX_WAIT_MS } from './effects.ts';
import { Outbox } from './outbox.ts';
import type { Rival } from './share.ts';
import { type Life, type Standing, wantsKeys } from './standing.ts';

/**
 * What gossip reports about a node. A node that is `ready` or `unready` has the service and matches
 * its tag filter. An `unrelated` node is alive, but lacks the service or does not match.
 */
export type Sight = 'ready' | 'unready' | 'other' | 'failed' | 'left' | 'unknown';

/**
 * A query to a peer. The local worker holds its calls until the peer has answered.
 *
 * - `takeover` asks whether the peer has served any of the local worker's keys.
 * - `release` asks the same, and counts as answered only once the peer has released those keys.
 */
export interface Question {
  readonly id: number;
  readonly kind: 'confession' | 'release';
}

/**
 * What the local worker knows about one instance of another worker of the service. There are two
 * sources, which can disagree for a while: gossip, and the peer's own status messages.
 *
 * | state | entered when | the peer keeps its keys |
 * |---|---|---|
 * | `active` | the peer is new, has recovered, or has sent a status | if it claims them |
 * | `unreachable` | the peer has not responded for `MAX_WAIT_MS` | if gossip reports it ready |
 * | `notSharing` | the peer has no `@ownerOf`, or a different filter | if gossip reports it ready |
 * | `failed` | gossip reports the peer's failure | no |
 *
 * Only the methods of this class change its fields. They keep these invariants:
 * - Only an `active` peer claims keys or has a pending query. `#giveUp` clears both, so the worker
 *   never waits for a peer that it has given up on.
 * - An `active` peer is never confirmed dead, and a dead peer gets no query until it returns.
 * - A status replaces only an older status, because messages can overtake each other.
 * - `takenOverAt` never decreases and is never cleared, because the peer may not have learned of
 *   the takeover yet.
 * - Each status from the peer restarts the timeout, so the wait for a peer that responds has no
 *   limit.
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
  /** When to exchange membership lists with the peer, if gossip still contradicts its status. */
  #syncAt: number | undefined;
  /**
   * Set when gossip reports the peer as failed, and a direct request also failed while most nodes
   * were reachable. The peer then gets no further queries.
   */
  #isDead = false;
  /** Whether the peer claims keys, according to its latest status or to {@link assumeClaim}. */
  #claims = false;
  #heardAt = Number.NEGATIVE_INFINITY;

  /**
   * `servedAt` is when the local worker last served any key. The peer may have held that key while
   * it was still unknown here, so that time is reported to it as a takeover.
   */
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

  /** The latest status that the peer has sent. */
  get standing(): Standing | undefined {
    return this.#standing;
  }

  /** The query that the peer has yet to answer. */
  get question(): Question | undefined {
    return this.#question;
  }

  /** When the local worker last served a key that the peer may have held at that time. */
  get stoodInAt(): number | undefined {
    return this.#stoodInAt;
  }

  /**
   * Since when the local worker has been waiting for the peer without hearing from it. Undefined if
   * the worker is not waiting for the peer.
   */
  get silentSince(): number | undefined {
    return this.#silence?.since;
  }

  /** When to call {@link checkTimeout} again. */
  get silenceDueAt(): number {
    return this.#silence
      ? this.#silence.since + (this.#silence.isLogged ? MAX_WAIT_MS : WARN_AFTER_MS)
      : Number.POSITIVE_INFINITY;
  }

  /** When to call {@link needsViewSync} again. */
  get syncDueAt(): number {
    return this.#syncAt ?? Number.POSITIVE_INFINITY;
  }

  /** Whether the local worker must not serve the keys for which the peer ranks higher. */
  get isRival(): boolean {
    return this.#state === 'open' ? this.#claims : this.#sight === 'ready';
  }

  /** Whether the peer competes for keys, and nothing indicates that it is about to release them. */
  get isLastingRival(): boolean {
    return (
      this.isRival &&
      (this.#sight === 'ready' || this.#sight === 'unknown') &&
      (this.#state !== 'open' || wantsKeys(this.#standing?.phase ?? 'claiming'))
    );
  }

  /** Whether the local worker serves the peer's keys although the peer has not released them. */
  get isReplaced(): boolean {
    return (this.#state === 'failed' || this.#state === 'unreachable') && !this.isRival;
  }

  /** The keys that the peer has lost, but whose handlers or listeners still run there. */
  get busy(): readonly number[] {
    return (this.#state === 'open' && this.#standing?.busy) || [];
  }

  get mayHold(): boolean {
    return this.isRival || this.busy.length > 0;
  }

  /** Whether the local worker sends its status to the peer. */
  get takesPart(): boolean {
    if (this.#state === 'failed' || this.#state === 'untagged') return false;
    return this.#sight !== 'other' || this.mayHold || this.#question !== undefined;
  }

  /** Whether the peer still holds keys whose calls may already be routed to other workers. */
  get isReleasing(): boolean {
    return (
      this.#state === 'open' &&
      (this.busy.length > 0 || (this.#claims && (this.#sight !== 'ready' || !this.isLastingRival)))
    );
  }

  /** Whether gossip and the peer's own status disagree on whether the peer is ready. */
  get isAheadOfGossip(): boolean {
    return (
      this.#state === 'open' &&
      this.#standing !== undefined &&
      wantsKeys(this.#standing.phase) !== (this.#sight === 'ready')
    );
  }

  /**
   * Whether the peer has sent a status at or after `time`. Always true for a peer that shares no
   * keys with the local worker, because such a peer sends no status.
   */
  hasRespondedSince(time: number): boolean {
    return this.#heardAt >= time || this.#state === 'untagged';
  }

  /** Applies what gossip reports. Returns true if the peer has recovered from a failure. */
  see(sight: Sight, now: number): boolean {
    const [before, state] = [this.#sight, this.#state];
    if (sight === before) return false;
    this.#sight = sight;
    // If gossip reports the failure of a peer that has just sent a status, the peer is probably
    // alive and its refutation is still spreading. It also relies on the response that it got. So
    // contact the peer once more before taking over its keys.
    if (sight === 'failed' && state === 'open' && now - this.#heardAt < LATE_GOSSIP_MS) this.outbox.refresh();
    else if (sight === 'failed') this.#giveUp('failed');
    else if (sight === 'ready' || state === 'failed' || (state === 'unreachable' && before === 'ready'))
      this.presumeClaim();
    return state === 'failed' && this.#state === 'open';
  }

  /** Stores the tags that gossip reports for the peer. */
  seeTags(tags: Tags): void {
    this.#tags = tags;
  }

  /** Assumes that the peer wants its keys, until its next status says otherwise. */
  presumeClaim(): void {
    if (!this.#claims) this.outbox.refresh();
    this.#claims = true;
    this.#state = 'open';
    this.#isDead = false;
  }

  /** Whether a status is newer than the last status received from the peer. */
  isNewer({ sequence }: Standing): boolean {
    return sequence > (this.#standing?.sequence ?? 0);
  }

  /** Applies a status of the peer. The caller has checked it with {@link isNewer}. */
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
   * Starts a new query to the peer, if the peer takes part in the handoff. A peer that is reported
   * as failed gets a query too, because the local worker may be the node that was cut off.
   */
  ask(kind: Question['kind'], nextId: () => number): void {
    if (this.#state === 'failed' && !this.#isDead) this.#state = 'open';
    if (this.#state === 'open' && this.takesPart) this.#question = { id: nextId(), kind };
  }

  /** Stops waiting for the peer to release keys, because the local worker no longer wants them. */
  withdrawClaim(): void {
    if (this.#question?.kind === 'release') this.#question = undefined;
  }

  /** Records that the local worker has served a key that the peer may have held. */
  recordTakeover(now: number): void {
    this.#stoodInAt = now;
  }

  /** Records that the peer does not share its keys with the local worker. */
  markUntagged(): void {
    this.#giveUp('untagged');
  }

  /**
   * Records that a request to the peer has failed. If gossip has reported the peer's failure too,
   * the local worker stops waiting for the peer.
   */
  recordFailedRequest(hasMajority: boolean): void {
    if (this.#sight !== 'failed') return;
    this.#giveUp('failed');
    this.#isDead = hasMajority;
  }

  /** Stops waiting for the peer if it has not responded to the pending query at all. */
  giveUpIfUnanswered(): void {
    if (this.#question && this.#standing?.answers !== this.#question.id)
      this.#giveUp(this.#sight === 'failed' ? 'failed' : 'unreachable');
  }

  /**
   * Extends the peer's timeout by `pausedMs`, because the local process was paused for that long
   * and could not have received a response.
   */
  discountPause(pausedMs: number): void {
    if (this.#silence) this.#silence = { ...this.#silence, since: this.#silence.since + pausedMs };
  }

  /** Counts the peer's timeout from `since`, and marks the warning about its silence as logged. */
  continueWait(since: number): void {
    this.#silence = { since, isLogged: true };
  }

  /**
   * Checks how long the local worker has been waiting for the peer, and gives up on the peer after
   * `MAX_WAIT_MS`. Returns the warning to log, if one is due.
   */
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

  /**
   * Returns true when gossip has contradicted the peer's own status for `waitMs`, but only once for
   * each such disagreement.
   */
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

/** A report of a failure may be out of date if the peer has sent a status within this time. */
const LATE_GOSSIP_MS = 3_000;
const WARN_AFTER_MS = 5_000;
