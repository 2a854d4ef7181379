/**
 * Key handoff: keeps each key of a service with `@ownerOf` on exactly one worker while workers
 * join, leave and fail. This folder is a state machine without I/O. `cluster/ownership` sends its
 * messages, holds its calls and runs the application's listeners.
 *
 * There is no coordinator. Rendezvous hashing ranks any two workers for a key in the same order,
 * regardless of which other workers exist, so it is enough that each pair of workers agrees.
 */
import { type HandoffEffect, type HandoffView, isHalf, MAX_WAIT_MS } from './effects.ts';
import type { KeyPeer } from './key-peer.ts';
import { KeyPeers } from './key-peers.ts';
import { Releases } from './releases.ts';
import { outranks, Share } from './share.ts';
import { type Life, type Phase, type Standing, wantsKeys } from './standing.ts';

interface HandoffOptions {
  /** How long gossip takes to introduce two workers that start at the same time. */
  readonly gossipMs: number;
  /** Returns the hashes of the keys whose unary handlers are running. */
  readonly running: () => readonly number[];
}

/**
 * Decides which keys of one service the local worker may serve. The README of this folder defines
 * the terms, and `docs/internals/handoff.md` describes the five rules of the protocol.
 *
 * Call {@link poll} after every input, and at {@link dueAt}. Times are monotonic milliseconds.
 *
 * ```
 * idle      -> claiming   the worker is ready
 * claiming  -> serving    all peers have released the worker's keys
 *           -> retiring   the worker is no longer ready
 * serving   -> claiming   the worker's state is stale
 *           -> retiring   the worker is no longer ready
 * retiring  -> idle       all handlers and listeners have ended
 *           -> claiming   the worker is ready again
 * ```
 *
 * In any phase, ownership is *in doubt* while the worker may be cut off from the cluster, or while
 * a peer has yet to say whether it has taken over the worker's keys. No call starts then, and
 * listeners run only to drop stale state.
 */
export class Handoff {
  readonly #options: HandoffOptions;
  readonly #peers = new KeyPeers();
  readonly #releases: Releases;
  readonly #effects: HandoffEffect[] = [];
  #view: HandoffView;
  #state: { readonly phase: Phase; readonly since: number } = { phase: 'idle', since: 0 };
  /**
   * Since when the worker has owned keys without interruption, and its tags when it claimed them.
   */
  #tenure: { since: number | undefined; tags: Standing['tags'] } = { since: undefined, tags: {} };
  #fence: Fence = { kind: 'open' };
  /** The keys for which calls may start. Undefined while the worker is unsure what it owns. */
  #served: Share | undefined;
  #sequence = 0;
  #dueAt = Number.POSITIVE_INFINITY;

  constructor(view: HandoffView, options: HandoffOptions) {
    this.#view = view;
    this.#options = options;
    this.#releases = new Releases(new Share(view.self));
  }

  get phase(): Phase {
    return this.#state.phase;
  }

  get dueAt(): number {
    return this.#dueAt;
  }

  /**
   * Decides what to do with an incoming call. The call runs if the worker owns its key, is held if
   * the key is moving to the worker, and is refused otherwise (rule 1).
   */
  check(hash: number): 'run' | 'hold' | 'refuse' {
    const { latest } = this.#releases;
    if (this.#served?.owns(hash) && (latest === this.#served || latest.holds(hash))) return 'run';
    if (!wantsKeys(this.phase)) return 'refuse';
    return this.#peers.all.some((peer) => peer.isLastingRival && outranks(peer, this.#view.self, hash))
      ? 'refuse'
      : 'hold';
  }

  /**
   * Records that a handler or a background job has started for a key. Needs no {@link poll}.
   *
   * A worker that serves a peer's key later reports that to the peer, which then discards its
   * state. A read-only call (`isSafe`) on a worker without a majority is not reported. Otherwise
   * the majority would have to discard its valid state when the partition heals.
   */
  noteServed(hash: number, isSafe: boolean, now: number): void {
    if (!isSafe || this.#fence.kind === 'open') this.#peers.noteServed(this.#view.self, hash, now);
  }

  /** Applies a change of the cluster's membership. */
  handleView(view: HandoffView, now: number): void {
    const wasAsking = this.#isAsking;
    // List the peers before applying the view. A view that loses the majority may also declare a
    // peer failed, and that peer must still be contacted, because it may be running on the other
    // side of a partition.
    const workers = this.#peers.all.filter(({ takesPart }) => takesPart);
    this.#view = view;
    const { added, returned } = this.#peers.follow(view, now);
    this.#ask(wasAsking ? added : returned);
    if (view.isReady) this.#tenure.tags = view.self.tags;
    if (!view.isReady && wantsKeys(this.phase)) {
      this.#state = { phase: 'retiring', since: now };
      for (const peer of this.#peers.all) peer.withdrawClaim();
    }
    this.#followReach(workers, now);
  }

  /**
   * Handles the fact that the local worker was suspected, or that its process was paused for
   * `pausedMs`. Peers may have declared the worker failed and taken over its keys, so it queries
   * all of them (rule 2).
   */
  handleAbsence(pausedMs: number): void {
    for (const peer of this.#peers.all) peer.discountPause(pausedMs);
    this.#ask(this.#peers.all);
  }

  /**
   * Applies a status from a peer. Call {@link respondTo} before the next {@link poll}, or the local
   * status is sent twice: in the response, and in a request of its own.
   */
  handleRequest(standing: Standing, now: number): void {
    const wasAsking = this.#isAsking;
    const tookPart = this.#peers.find(standing)?.takesPart;
    const peer = this.#peers.meet(standing, this.#view, now);
    if (!peer?.isNewer(standing)) return;
    if (standing.claims && !this.#view.matches(standing.tags)) return peer.markUntagged();
    const isStale = this.#isConfession(standing, peer, now);
    const wasAsked = peer.question !== undefined;
    peer.hear(standing, this.#view.self.epoch, now);
    if (isStale) {
      this.#effects.push({ kind: 'warn', about: 'replaced', nodeId: peer.nodeId });
      this.#dropStale(now);
    } else if (wasAsking && !tookPart) this.#ask([peer]);
    if (wasAsked) this.#meetHolders(standing.holders, now);
  }

  /** Returns the local status for a response, or undefined if the two workers share no keys. */
  respondTo(life: Life, now: number): Standing | undefined {
    const peer = this.#peers.find(life);
    if (peer === undefined || peer.state === 'untagged') return undefined;
    const standing = this.#standingFor(peer, this.#peers.holders(this.#view.self), now);
    peer.outbox.noteResponse(standing);
    return standing;
  }

  /** Applies the result of a `sendStatus` effect. */
  handleResponse(to: Life, response: Standing | 'untagged' | 'failed', now: number): void {
    const peer = this.#peers.find(to);
    const request = peer?.outbox.noteEnd(response === 'failed', now);
    if (typeof response === 'object') return this.handleRequest(response, now);
    // Ignore the result of a request that was sent before the pending query, because the peer may
    // have changed since then.
    if (peer === undefined || (peer.question && peer.question.id !== request?.question)) return;
    if (response === 'untagged') return peer.markUntagged();
    peer.recordFailedRequest(this.#view.reach === 'majority');
    // Gossip will never report the failure of a peer that it does not know. So remove such a peer
    // here, once gossip has had enough time to introduce it.
    if (peer.sight === 'unknown' && now >= (peer.silentSince ?? Number.NEGATIVE_INFINITY) + 2 * this.#options.gossipMs)
      this.#peers.forget(peer);
  }

  /** Records that the listeners of the last `release` effect have finished. */
  handleReleased(): void {
    this.#releases.end();
  }

  /** Schedules a run of the listeners, so that a new listener gets the current assignment. */
  handleNewListener(): void {
    this.#releases.repeat();
  }

  /**
   * Stops waiting for peers, because the worker must shut down now. If a peer may have taken over
   * the worker's keys, the local state is marked stale, so that the application's listeners do not
   * save it over newer state.
   */
  handleDeadline(mayBeReplaced: boolean, now: number): void {
    if (mayBeReplaced || this.#isInDoubt) this.#dropStale(now);
  }

  /** Advances the state machine, and returns the effects that the caller must carry out. */
  poll(now: number): readonly HandoffEffect[] {
    this.#checkFence(now);
    this.#dueAt = this.#peers.limitWaits(wantsKeys(this.phase), now, this.#effects);
    if (this.#fence.kind === 'closed')
      this.#wakeAt(this.#fence.since + (this.#fence.isCutOff ? MAX_WAIT_MS : RESPONSE_MS));
    this.#advance(now);
    this.#release();
    this.#send(now);
    this.#repairView(now);
    return this.#effects.splice(0);
  }

  get #isInDoubt(): boolean {
    return this.#fence.kind === 'closed' || this.#peers.owes('confession');
  }

  get #isAsking(): boolean {
    return this.phase === 'claiming' || this.#peers.owes('confession');
  }

  #ask(peers: readonly KeyPeer[]): void {
    if (this.phase !== 'idle') this.#peers.ask(peers, this.phase === 'claiming' ? 'release' : 'confession');
  }

  #claim(now: number): void {
    this.#state = { phase: 'claiming', since: now };
    this.#ask(this.#peers.all);
  }

  /**
   * Queries the workers that hold keys according to a peer, but that the local worker is not in
   * contact with yet. If two workers start at the same time, at least one of them learns of the
   * other in this way, even before gossip has introduced them.
   */
  #meetHolders(holders: readonly Life[], now: number): void {
    for (const life of holders) {
      const known = this.#peers.find(life);
      if (known !== undefined && (known.takesPart || known.state !== 'open')) continue;
      const peer = this.#peers.meet(life, this.#view, now);
      peer?.presumeClaim();
      if (peer) this.#ask([peer]);
    }
  }

  /**
   * Whether the peer reports that it served one of the local worker's keys after the local worker
   * began to own keys (rule 4).
   *
   * The peer's clock is different, so the time of the takeover is converted by its age,
   * `sentAt - stoodInAt`. Network delay makes a takeover seem more recent than it was. So each
   * takeover is evaluated only once, or a delayed repetition of the report could invalidate state
   * that was loaded in the meantime.
   */
  #isConfession({ stoodInAt, sentAt, toEpoch }: Standing, peer: KeyPeer, now: number): boolean {
    if (stoodInAt === undefined || stoodInAt === peer.standing?.stoodInAt || toEpoch !== this.#view.self.epoch)
      return false;
    return now - (sentAt - stoodInAt) > (this.#tenure.since ?? Number.POSITIVE_INFINITY);
  }

  #dropStale(now: number): void {
    if (this.#tenure.since === undefined) return;
    this.#tenure.since = undefined;
    this.#releases.markStale();
    if (wantsKeys(this.phase)) this.#claim(now);
  }

  /**
   * Closes the fence when the majority is lost, and opens it when the majority is back (rule 5).
   * Behind a closed fence, the worker holds its calls and checks whether the other `workers` still
   * respond.
   */
  #followReach(workers: readonly KeyPeer[], now: number): void {
    const fence = this.#fence;
    const { reach, lostCount, heardCount } = this.#view;
    if (reach === 'majority') {
      this.#fence = { kind: 'open' };
      // If all other workers kept responding while the majority was lost, none of them has taken
      // over the local keys, so there is no need to query them.
      const wasInContact =
        fence.kind === 'open' || (fence.kind === 'lifted' && fence.harmlessCount === fence.lostCount);
      if (!wasInContact) this.#ask(this.#peers.all);
      // Calls have already waited behind the fence, so that time counts towards the peers' timeout.
      // The peers still get at least MIN_ANSWER_MS.
      const since =
        fence.kind === 'closed' && fence.isCutOff
          ? Math.max(fence.since, now + MIN_ANSWER_MS - MAX_WAIT_MS)
          : undefined;
      if (since !== undefined) for (const peer of this.#peers.all) peer.continueWait(since);
    } else if (
      fence.kind === 'open' ||
      (fence.kind === 'lifted' && isHalf(lostCount - fence.harmlessCount, heardCount))
    )
      this.#fence = { kind: 'closed', ...this.#contact(workers, now), isCutOff: false };
    // When many nodes that are not workers die, the losses are noticed one after another. Repeat
    // the check of the workers after each change, so that the losses do not add up to half of the
    // cluster and close the fence again.
    else if (fence.kind === 'lifted' && lostCount !== fence.lostCount)
      this.#fence = { ...fence, ...this.#contact(workers, now) };
  }

  #contact(workers: readonly KeyPeer[], now: number): Contact {
    for (const { outbox } of workers) outbox.refresh();
    return { since: now, workers, lostCount: this.#view.lostCount };
  }

  #checkFence(now: number): void {
    const fence = this.#fence;
    if (fence.kind !== 'closed' && fence.kind !== 'lifted') return;
    const { since, workers, lostCount } = fence;
    // If every other worker responds, no worker is on the other side of a partition, so it is safe
    // to serve again.
    if (workers.every((peer) => peer.hasRespondedSince(since) || this.#peers.find(peer) === undefined))
      this.#fence = { kind: 'lifted', since, workers, lostCount, harmlessCount: lostCount };
    else if (fence.kind === 'lifted') return;
    else if (now >= fence.since + MAX_WAIT_MS) this.#expireFence();
    else if (now >= fence.since + RESPONSE_MS) {
      if (!fence.isCutOff) this.#effects.push({ kind: 'warn', about: 'fenced' });
      this.#fence = { ...fence, isCutOff: true };
      if (this.#view.reach === 'minority') this.#dropStale(now);
    }
  }

  #expireFence(): void {
    this.#fence = { kind: 'expired' };
    this.#effects.push({ kind: 'warn', about: 'fenceExpired' });
    for (const peer of this.#peers.all) peer.giveUpIfUnanswered();
  }

  #advance(now: number): void {
    if (this.phase !== 'serving' && this.#releases.isEmpty) this.#tenure.since = undefined;
    if (this.phase === 'retiring' && this.#releases.isEmpty) {
      this.#state = { phase: 'idle', since: now };
      this.#peers.noteIdle();
    }
    // Claiming replaces all pending queries. So first wait until every peer has said whether it
    // took over the local keys.
    if (this.#view.isReady && !wantsKeys(this.phase) && !this.#peers.owes('confession')) {
      for (const peer of this.#peers.all) if (peer.state === 'unreachable') peer.presumeClaim();
      this.#claim(now);
      this.#wakeAt(now);
    }
    if (this.phase !== 'claiming' || this.#isInDoubt || this.#releases.isStale || this.#peers.owes('release')) return;
    // The response of a serving peer lists all workers that hold keys. If no peer is serving, wait
    // for gossip to introduce any workers that are starting at the same time.
    const knowsAll =
      this.#view.nodes.size === 0 ||
      this.#peers.all.some(({ state, standing }) => state === 'open' && standing?.phase === 'serving');
    const readyAt = this.#state.since + this.#options.gossipMs;
    if (!knowsAll && now < readyAt) return this.#wakeAt(readyAt);
    this.#state = { phase: 'serving', since: now };
    this.#tenure.since ??= now;
  }

  /** Recomputes which keys the worker owns, and starts the release of lost keys (rule 3). */
  #release(): void {
    const releases = this.#releases;
    const { isStale } = releases;
    this.#served = undefined;
    // While a peer may have taken over the local keys, the application's listeners must not run,
    // because they might save stale state. The listeners of a new worker first run when the worker
    // has its keys.
    if (!isStale && (this.#isInDoubt || (this.phase === 'claiming' && releases.isEmpty))) return;
    const peers = this.#peers.all;
    const share = new Share(this.#view.self, {
      isOwner: this.phase === 'serving',
      rivals: peers.filter(({ isRival }) => isRival),
      withheld: peers.flatMap(({ busy }) => busy),
      running: isStale ? [] : this.#options.running(),
    });
    if (releases.begin(share)) this.#effects.push({ kind: 'release', share: releases.latest, isStale });
    this.#served = share.equals(releases.latest) ? releases.latest : share;
  }

  #send(now: number): void {
    const holders = this.#peers.holders(this.#view.self);
    for (const peer of this.#peers.all) {
      if (!peer.takesPart) continue;
      const standing = this.#standingFor(peer, holders, now);
      const dueAt = peer.outbox.dueAt(
        standing,
        peer.silentSince !== undefined,
        (hash) => this.#releases.latest.ownerOf(hash) === peer,
      );
      if (dueAt > now) this.#wakeAt(dueAt);
      else {
        peer.outbox.noteRequest(standing);
        this.#effects.push({ kind: 'sendStanding', to: peer, standing });
      }
    }
  }

  /**
   * Exchanges membership lists with a peer whose status keeps contradicting gossip, which misses a
   * change now and then. A caller that this worker refuses copies the worker's list to find the
   * key's owner, so that list must be up to date.
   */
  #repairView(now: number): void {
    for (const peer of this.#peers.all) {
      if (peer.needsViewSync(2 * this.#options.gossipMs, now)) this.#effects.push({ kind: 'syncView', peer });
      this.#wakeAt(peer.syncDueAt);
    }
  }

  #standingFor(peer: KeyPeer, { digest, lives }: ReturnType<KeyPeers['holders']>, now: number): Standing {
    const { self } = this.#view;
    const { finished, latest } = this.#releases;
    const claims = wantsKeys(this.phase) || finished.isOwner || latest.isOwner;
    const answers = peer.standing?.question ?? 0;
    return {
      nodeId: self.nodeId,
      epoch: self.epoch,
      address: self.address,
      sequence: ++this.#sequence,
      tags: this.#tenure.tags,
      phase: this.phase,
      claims,
      busy: [...finished.busy].filter((hash) => !claims || outranks(peer, self, hash)),
      question: peer.question?.id ?? 0,
      toEpoch: peer.epoch,
      answers,
      hasReleased: finished.yieldsTo(peer) && latest.yieldsTo(peer),
      stoodInAt: peer.stoodInAt,
      sentAt: now,
      digest,
      holders: answers !== 0 && peer.standing?.digest !== digest ? lives : [],
    };
  }

  #wakeAt(time: number): void {
    this.#dueAt = Math.min(this.#dueAt, time);
  }
}

/**
 * The fence keeps a worker that may be cut off from serving keys that other workers are about to
 * take over. Calls are held only while the fence is `closed`. If the fence expires during a
 * partition, a key has two owners until the partition heals.
 * ```
 * open   -> closed    the worker reaches no majority of the nodes
 * closed -> lifted    all other workers have responded
 *        -> expired   MAX_WAIT_MS has passed
 * lifted -> closed    half of the remaining nodes fall silent too
 * any    -> open      the worker reaches a majority again
 * ```
 */
type Fence =
  | { readonly kind: 'open' | 'expired' }
  /** `isCutOff` is set if another worker has not responded within {@link CONTACT_TIMEOUT_MS}. */
  | (Contact & { readonly kind: 'closed'; readonly isCutOff: boolean })
  /** `toleratedLostCount` is how many nodes were lost when all workers last responded. */
  | (Contact & { readonly kind: 'lifted'; readonly harmlessCount: number });

/** A check whether the other workers of the service respond. */
interface Contact {
  readonly since: number;
  /** The workers that must respond. Workers that failed before the check began are left out. */
  readonly workers: readonly KeyPeer[];
  /** How many nodes were silent, suspect or failed when the check began. */
  readonly lostCount: number;
}

/**
 * How long the other workers have to respond before a worker that has lost the majority concludes
 * that it is cut off.
 */
const RESPONSE_MS = 2_000;
/** The minimum time that peers get to answer a query after the worker has regained a majority. */
const MIN_ANSWER_MS = 4_000;
