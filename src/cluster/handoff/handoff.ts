/**
 * This folder keeps each key of a service with `@ownerOf` at one worker, by the five rules of
 * `docs/internals/handoff.md`. It is pure: `cluster/ownership` sends its messages, holds its calls
 * and runs its listeners.
 *
 * Rendezvous hashing ranks two workers alike, whatever the others are. So it is enough that each
 * pair of workers agrees.
 */
import { type HandoffEffect, type HandoffView, isHalf, MAX_WAIT_MS } from './effects.ts';
import type { KeyPeer } from './key-peer.ts';
import { KeyPeers } from './key-peers.ts';
import { Releases } from './releases.ts';
import { outranks, Share } from './share.ts';
import { type Life, type Phase, type Standing, wantsKeys } from './standing.ts';

interface HandoffOptions {
  /** How long gossip needs to introduce two workers that start at the same time. */
  readonly gossipMs: number;
  /** Returns the hashes of the keys whose unary handlers run. */
  readonly running: () => readonly number[];
}

/**
 * The keys of one service at one worker. Call {@link poll} after every input, and at {@link dueAt}.
 * Times are monotonic milliseconds.
 * ```
 * idle      -> claiming   the worker is ready
 * claiming  -> serving    all peers have released its keys
 *           -> retiring   it is not ready
 * serving   -> claiming   its state is stale
 *           -> retiring   it is not ready
 * retiring  -> idle       its handlers and listeners have ended
 *           -> claiming   it is ready again
 * ```
 * In any phase, it is *in doubt* while it is fenced, or a peer has yet to say whether it has served
 * its keys. No call and no listener begins then.
 */
export class Handoff {
  readonly #options: HandoffOptions;
  readonly #peers = new KeyPeers();
  readonly #releases: Releases;
  readonly #effects: HandoffEffect[] = [];
  #view: HandoffView;
  #state: { readonly phase: Phase; readonly since: number } = { phase: 'idle', since: 0 };
  /** Since when it has had keys without a break, and the tags with which it claimed them. */
  #tenure: { since: number | undefined; tags: Standing['tags'] } = { since: undefined, tags: {} };
  #fence: Fence = { kind: 'open' };
  /** The keys whose calls may begin. Undefined in doubt. */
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
   * Rule 1, check: a call runs if its key is here, waits if the key is on its way here, and is
   * refused otherwise.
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
   * A handler or job begins. The reads of a worker that is cut off must not cost the majority its
   * state. Needs no {@link poll}.
   */
  noteServed(hash: number, isSafe: boolean, now: number): void {
    if (!isSafe || this.#fence.kind === 'open') this.#peers.noteServed(this.#view.self, hash, now);
  }

  handleView(view: HandoffView, now: number): void {
    const wasAsking = this.#isAsking;
    // The view that takes the majority away may declare a peer failed too. That peer still counts.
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
   * Rule 2, ask: others may have declared this worker failed, because it was suspected, or did not
   * run for `pausedMs`.
   */
  handleAbsence(pausedMs: number): void {
    for (const peer of this.#peers.all) peer.discountPause(pausedMs);
    this.#ask(this.#peers.all);
  }

  /**
   * Takes a peer's standing. Call {@link respondTo} before the next {@link poll}, which would send
   * the same news in a request.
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

  /** Returns undefined if the two workers share no keys. */
  respondTo(life: Life, now: number): Standing | undefined {
    const peer = this.#peers.find(life);
    if (peer === undefined || peer.state === 'untagged') return undefined;
    const standing = this.#standingFor(peer, this.#peers.holders(this.#view.self), now);
    peer.outbox.noteResponse(standing);
    return standing;
  }

  /** The end of a `sendStanding`. */
  handleResponse(to: Life, response: Standing | 'untagged' | 'failed', now: number): void {
    const peer = this.#peers.find(to);
    const request = peer?.outbox.noteEnd(response === 'failed', now);
    if (typeof response === 'object') return this.handleRequest(response, now);
    // A request from before the present question tells nothing about the peer now.
    if (peer === undefined || (peer.question && peer.question.id !== request?.question)) return;
    if (response === 'untagged') return peer.markUntagged();
    peer.recordFailedRequest(this.#view.reach === 'majority');
    // Gossip never reports the end of a worker that it has not introduced.
    if (peer.sight === 'unknown' && now >= (peer.silentSince ?? Number.NEGATIVE_INFINITY) + 2 * this.#options.gossipMs)
      this.#peers.forget(peer);
  }

  /** The listeners of the last `release` have ended. */
  handleReleased(): void {
    this.#releases.end();
  }

  /** Has the listeners run even without a change, because one of them is new. */
  handleNewListener(): void {
    this.#releases.repeat();
  }

  /**
   * A retiring worker cannot wait for answers any longer. Its state counts as stale if it is in
   * doubt, or `mayBeReplaced`.
   */
  handleDeadline(mayBeReplaced: boolean, now: number): void {
    if (mayBeReplaced || this.#isInDoubt) this.#dropStale(now);
  }

  /** Acts on the inputs so far, and on the time. */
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
   * Asks the holders that a peer has named. So of two workers that start at the same time, at least
   * one learns of the other.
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
   * Rule 4, confess. Each confession counts once, because the delay of a later message would make
   * it look more recent.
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
   * Rule 5, fence: a worker that loses the majority holds its calls, and contacts the other
   * `workers`.
   */
  #followReach(workers: readonly KeyPeer[], now: number): void {
    const fence = this.#fence;
    const { reach, lostCount, heardCount } = this.#view;
    if (reach === 'majority') {
      this.#fence = { kind: 'open' };
      // A worker that has stayed in contact with all other workers cannot have been replaced.
      const wasInContact =
        fence.kind === 'open' || (fence.kind === 'lifted' && fence.harmlessCount === fence.lostCount);
      if (!wasInContact) this.#ask(this.#peers.all);
      // The wait for the answers continues that of the fence.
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
    // The death of many callers is noticed bit by bit, and must not add up to a reason to close
    // again.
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
    // If every other worker responds, none of them is on the other side of a partition.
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
    // A claim replaces the open questions, so a doubt about the present state has to end first.
    if (this.#view.isReady && !wantsKeys(this.phase) && !this.#peers.owes('confession')) {
      for (const peer of this.#peers.all) if (peer.state === 'unreachable') peer.presumeClaim();
      this.#claim(now);
      this.#wakeAt(now);
    }
    if (this.phase !== 'claiming' || this.#isInDoubt || this.#releases.isStale || this.#peers.owes('release')) return;
    // A serving peer has named all other holders. Without one, only gossip can.
    const knowsAll =
      this.#view.nodes.size === 0 ||
      this.#peers.all.some(({ state, standing }) => state === 'open' && standing?.phase === 'serving');
    const readyAt = this.#state.since + this.#options.gossipMs;
    if (!knowsAll && now < readyAt) return this.#wakeAt(readyAt);
    this.#state = { phase: 'serving', since: now };
    this.#tenure.since ??= now;
  }

  /** Rule 3, release. */
  #release(): void {
    const releases = this.#releases;
    const { isStale } = releases;
    this.#served = undefined;
    // Listeners must not save what may be stale, and those of a newcomer wait until it has its
    // keys.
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
   * Gossip misses a node now and then. Callers rely on the view of a worker that refuses them, so
   * it must not stay behind.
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
 * Keeps a worker that may be cut off from serving keys that other workers are about to take.
 * ```
 * open   -> closed    the worker reaches no majority of the nodes
 * closed -> lifted    all other workers have responded
 *        -> expired   MAX_WAIT_MS is over
 * lifted -> closed    half of the nodes that were left fall silent too
 * any    -> open      the worker reaches a majority again
 * ```
 */
type Fence =
  | { readonly kind: 'open' | 'expired' }
  /** `isCutOff`: a worker has not responded within {@link RESPONSE_MS}. */
  | (Contact & { readonly kind: 'closed'; readonly isCutOff: boolean })
  /** `harmlessCount`: how many nodes were lost when all workers last responded. */
  | (Contact & { readonly kind: 'lifted'; readonly harmlessCount: number });

/** A check whether the other workers of the service respond. */
interface Contact {
  readonly since: number;
  /** Without the workers that had failed before the check began. */
  readonly workers: readonly KeyPeer[];
  /** How many nodes were lost when the check began. */
  readonly lostCount: number;
}

/**
 * How long the other workers have to respond before a fenced worker concludes that it is cut off.
 */
const RESPONSE_MS = 2_000;
const MIN_ANSWER_MS = 4_000;
