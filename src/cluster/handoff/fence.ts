import { type HandoffEffect, type HandoffView, hasLostHalf, MAX_WAIT_MS } from './effects.ts';
import type { HandoffPeer } from './peer.ts';
import type { PeerTable } from './peer-table.ts';

/**
 * Keeps a worker that may be cut off from serving keys that other workers are about to take over
 * (rule 5). While the fence is `closed`, calls are held for `MAX_WAIT_MS` and refused after that,
 * and the worker releases no key to a new worker.
 * ```
 * open   -> closed    the worker reaches no majority, and has not outlived all lost nodes
 * closed -> lifted    all other workers have responded, and the worker hears another node; or
 *                     MAX_WAIT_MS has passed, and the nodes were lost one after another
 *        -> readOnly  MAX_WAIT_MS has passed, and the node has `readOnlyWithoutQuorum`
 * lifted -> closed    half of the remaining nodes fall silent too, or the last one does
 * any    -> open      the worker reaches a majority again
 * ```
 */
export class Fence {
  readonly #peers: PeerTable;
  readonly #readOnlyWithoutQuorum: boolean;
  #view: HandoffView;
  #state: FenceState = { kind: 'open' };
  /**
   * How many lost nodes the worker has outlived: it was serving `MAX_WAIT_MS` after their loss.
   * Those nodes were too few to serve keys themselves, so they do not count in a later loss.
   */
  #outlivedCount = 0;
  #lostCountChangedAt = 0;

  constructor(view: HandoffView, peers: PeerTable, readOnlyWithoutQuorum: boolean) {
    this.#view = view;
    this.#peers = peers;
    this.#readOnlyWithoutQuorum = readOnlyWithoutQuorum;
  }

  get isOpen(): boolean {
    return this.#state.kind === 'open';
  }

  get isClosed(): boolean {
    return this.#state.kind === 'closed';
  }

  /** Whether the fence has been closed for so long that calls are refused instead of held. */
  get isRefusing(): boolean {
    return this.#state.kind === 'closed' && this.#state.stage === 'refusing';
  }

  /** Returns the time at which {@link check} must be called again. */
  dueAt(now: number): number {
    const state = this.#state;
    if (state.kind !== 'closed') return Number.POSITIVE_INFINITY;
    if (state.stage !== 'refusing') return state.since + (state.stage === 'cutOff' ? MAX_WAIT_MS : CONTACT_TIMEOUT_MS);
    const settledAt = this.#lostCountChangedAt + MAX_WAIT_MS;
    return now < settledAt ? settledAt : Number.POSITIVE_INFINITY;
  }

  /**
   * Closes the fence when the worker no longer reaches a majority of the nodes, and checks whether
   * the other `workers` still respond. Opens the fence when the majority is back. Returns true if
   * the peers must then be asked whether they have taken over keys.
   */
  applyView(view: HandoffView, workers: readonly HandoffPeer[], now: number): boolean {
    const state = this.#state;
    const { quorum, lostCount, respondingCount } = view;
    const isNewlyAlone = respondingCount === 1 && this.#view.respondingCount > 1;
    this.#countOutlivedNodes(lostCount, now);
    this.#view = view;
    if (quorum === 'majority') return this.#open(now);
    // Graceful leaves can end a majority without a new loss, and are no sign of a partition.
    const hasOutlivedAllLosses = lostCount > 0 && lostCount === this.#outlivedCount;
    const mayBeCutOff =
      state.kind === 'open' ||
      (state.kind === 'lifted' && (isNewlyAlone || hasLostHalf(lostCount - state.toleratedLostCount, respondingCount)));
    if (mayBeCutOff && !hasOutlivedAllLosses)
      this.#state = { kind: 'closed', ...this.#startContactCheck(workers, now), stage: 'checking' };
    // The worker has no majority, but serves calls because all other workers have responded. If
    // many other nodes have died, their failures are noticed one by one. Check the workers again
    // after each change, because a successful check accepts the failures so far. Otherwise the
    // failures would add up to half of the cluster, and the worker would hold its calls again.
    else if (state.kind === 'lifted' && lostCount !== state.lostCount)
      this.#state = { ...state, ...this.#startContactCheck(workers, now) };
    return false;
  }

  /**
   * Applies the workers' responses and the time limits, and adds any warnings to `effects`. Returns
   * true if the worker is cut off in a minority, so that its state is stale.
   */
  check(now: number, effects: HandoffEffect[]): boolean {
    const state = this.#state;
    if (state.kind !== 'closed' && state.kind !== 'lifted') return false;
    const { since, workers, lostCount } = state;
    // If every other worker responds, no worker is on the other side of a partition, so it is safe
    // to serve again. But a worker that hears no node at all is more likely to be cut off than to
    // be the last survivor, and it would not know of a worker that has started on the other side.
    if (
      this.#view.respondingCount > 1 &&
      workers.every((peer) => peer.hasRespondedSince(since) || this.#peers.find(peer) === undefined)
    )
      this.#state = { kind: 'lifted', since, workers, lostCount, toleratedLostCount: lostCount };
    else if (state.kind === 'closed' && now >= since + CONTACT_TIMEOUT_MS && !this.#tryResume(state, now))
      return this.#stayClosed(state, now, effects);
    return false;
  }

  #countOutlivedNodes(lostCount: number, now: number): void {
    const formerCount = this.#view.lostCount;
    if (!this.isClosed && now >= this.#lostCountChangedAt + MAX_WAIT_MS) this.#outlivedCount = formerCount;
    this.#outlivedCount = Math.min(this.#outlivedCount, lostCount);
    if (lostCount !== formerCount) this.#lostCountChangedAt = now;
  }

  #open(now: number): boolean {
    const state = this.#state;
    this.#state = { kind: 'open' };
    // If the worker was cut off, its calls have been waiting since it lost the majority. Count that
    // time towards the timeout for the peers' answers, so that the calls do not wait twice. The
    // peers still get at least MIN_ANSWER_MS to answer.
    if (state.kind === 'closed' && state.stage !== 'checking')
      for (const peer of this.#peers.all) peer.continueWait(Math.max(state.since, now + MIN_ANSWER_MS - MAX_WAIT_MS));
    // If all other workers kept responding while the majority was lost, none of them has taken over
    // the local keys, so there is no need to query them.
    return state.kind !== 'open' && (state.kind !== 'lifted' || state.toleratedLostCount !== state.lostCount);
  }

  #startContactCheck(workers: readonly HandoffPeer[], now: number): ContactCheck {
    for (const { schedule } of workers) schedule.forceResend();
    return { since: now, workers, lostCount: this.#view.lostCount };
  }

  /** Serves again without a majority, if that cannot give a key two writers. Returns true if so. */
  #tryResume({ since, hasLostHalfAtOnce }: ClosedState, now: number): boolean {
    const { lostCount } = this.#view;
    if (now < since + MAX_WAIT_MS) return false;
    if (this.#readOnlyWithoutQuorum) this.#state = { kind: 'readOnly' };
    else if (hasLostHalfAtOnce === false && now >= this.#lostCountChangedAt + MAX_WAIT_MS) {
      this.#state = { kind: 'lifted', since: now, workers: [], lostCount, toleratedLostCount: lostCount };
      this.#outlivedCount = lostCount;
    } else return false;
    for (const peer of this.#peers.all) peer.giveUpIfUnanswered();
    return true;
  }

  #stayClosed(state: ClosedState, now: number, effects: HandoffEffect[]): boolean {
    const { quorum, lostCount, respondingCount } = this.#view;
    const stage = now >= state.since + MAX_WAIT_MS ? 'refusing' : 'cutOff';
    if (stage !== state.stage) effects.push({ kind: 'warn', about: stage === 'cutOff' ? 'fenced' : 'noMajority' });
    this.#state = { ...state, stage };
    if (quorum !== 'minority') return false;
    const hasLostHalfAtOnce =
      state.hasLostHalfAtOnce ||
      this.#outlivedCount === 0 ||
      hasLostHalf(lostCount - this.#outlivedCount, respondingCount);
    this.#state = { ...state, stage, hasLostHalfAtOnce };
    return true;
  }
}

type FenceState =
  | { readonly kind: 'open' | 'readOnly' }
  | ClosedState
  /**
   * `toleratedLostCount` is how many nodes were silent, suspect or failed in the last check that
   * all other workers answered. Only further losses can close the fence again.
   */
  | (ContactCheck & { readonly kind: 'lifted'; readonly toleratedLostCount: number });

interface ClosedState extends ContactCheck {
  readonly kind: 'closed';
  /** `cutOff` begins after {@link CONTACT_TIMEOUT_MS}, and `refusing` after `MAX_WAIT_MS`. */
  readonly stage: 'checking' | 'cutOff' | 'refusing';
  /** Whether half of the nodes were lost together. Absent until the worker is in a minority. */
  readonly hasLostHalfAtOnce?: boolean;
}

/** A check whether the other workers of the service respond. */
interface ContactCheck {
  readonly since: number;
  /** The workers that must respond. Workers that failed before the check began are left out. */
  readonly workers: readonly HandoffPeer[];
  /** How many nodes were silent, suspect or failed when the check began. */
  readonly lostCount: number;
}

/**
 * How long the other workers have to respond before a worker that has lost the majority concludes
 * that it is cut off.
 */
const CONTACT_TIMEOUT_MS = 2_000;
/** The minimum time that peers get to answer a query after the worker has regained a majority. */
const MIN_ANSWER_MS = 4_000;
