import type { ClusterView } from './cluster-view.ts';
import type { SwimContext } from './context.ts';
import type { Gossip } from './gossip.ts';
import type { Member } from './member.ts';
import type { Version } from './node-info.ts';

/**
 * Pings all members when most of them seem to be gone. Probes find failures quickly only while many nodes share the work: three nodes would need half an hour
 * for the hundreds that a member has made up. Earlier contact proves nothing here, because a member can send datagrams under any name.
 *
 * The small side of a partition looks the same, and its accusations would reach the large side when it heals. So there must be a second sign of an
 * attack: a recent expulsion, a full cluster, or many members that do not show their certificates.
 *
 * ```
 * idle     -> calling   many probes in a row failed
 * calling  -> idle      no member was heard during a pass, so this node may be cut off; or so many were heard that probes will do
 *          -> accusing  the last pass is over
 * accusing -> idle      all silent members are suspect, for the shortest time
 * ```
 */
export class RollCall {
  readonly #context: SwimContext;
  readonly #gossip: Gossip;
  readonly #view: ClusterView;
  #failedInRow = 0;
  #wantedUntilMs = Number.NEGATIVE_INFINITY;
  #call: Call | undefined;

  constructor(context: SwimContext, gossip: Gossip, view: ClusterView) {
    this.#context = context;
    this.#gossip = gossip;
    this.#view = view;
  }

  /** There may be made-up nodes in the view. */
  noteSignOfAttack(now: number): void {
    this.#wantedUntilMs = now + WANTED_MS;
  }

  /** A probe was answered. */
  noteAnswer(): void {
    this.#failedInRow = 0;
  }

  /** A probe of a member that counted as alive failed. */
  noteFailure(now: number): void {
    const { table, timers, isFull } = this.#context;
    this.#failedInRow += 1;
    if (isFull) this.noteSignOfAttack(now);
    if (now >= this.#wantedUntilMs) return;
    if (this.#failedInRow < FAILED_IN_ROW || this.#call !== undefined || table.active.length < MIN_MEMBERS) return;
    const called = table.active.map((member) => ({ member, epoch: member.epoch, incarnation: member.incarnation }));
    this.#call = { called, sequence: this.#context.nextSequence(), startedMs: now, pass: 0, passStartedMs: now, next: 0 };
    timers.set('rollCall', 0, 0);
  }

  /** True if the ack answered the roll call. Any other datagram from a member counts as well. */
  handleAck(sequence: number): boolean {
    return sequence === this.#call?.sequence;
  }

  /** Pings or accuses the next members. */
  tick(now: number): void {
    const { timers, settings } = this.#context;
    const call = this.#call;
    if (call === undefined) return;
    if (call.next >= call.called.length && !this.#beginPass(call, now)) return this.#end();
    for (const { member, epoch, incarnation } of call.called.slice(call.next, call.next + BATCH)) {
      const { nodeId } = member;
      const from = this.#context.self.nodeId;
      if (call.pass < PASSES) this.#gossip.pingWithoutNews(member, call.sequence);
      else if (!wasHeard(member, call)) this.#view.hearNews({ kind: 'failed', nodeId, epoch, incarnation, from }, from, now);
    }
    call.next += BATCH;
    timers.set('rollCall', 0, call.next < call.called.length ? settings.gossipIntervalMs : PAUSE_ROUNDS * settings.probeIntervalMs);
  }

  #end(): void {
    this.#call = undefined;
    this.#failedInRow = 0;
  }

  /** False if there is no reason to go on. */
  #beginPass(call: Call, now: number): boolean {
    if (call.pass === PASSES || this.#context.lastHeardMs < call.passStartedMs) return false;
    if (call.called.filter(({ member }) => wasHeard(member, call)).length > MAX_HEARD_SHARE * call.called.length) return false;
    call.pass += 1;
    call.passStartedMs = now;
    call.next = 0;
    return true;
  }
}

interface Call {
  /** With their versions at the start, so that any later announcement refutes the accusation. */
  readonly called: readonly (Version & { readonly member: Member })[];
  readonly sequence: number;
  readonly startedMs: number;
  /** From 0. The pass after the last pings accuses. */
  pass: number;
  passStartedMs: number;
  /** Index in `called`. */
  next: number;
}

function wasHeard({ lastContactMs }: Member, { startedMs }: Call): boolean {
  return lastContactMs !== undefined && lastContactMs >= startedMs;
}

/** Longer than an expelled node can hold up the new gossip key. */
const WANTED_MS = 900_000;
const FAILED_IN_ROW = 8;
/** Probes are fast enough for fewer. */
const MIN_MEMBERS = 16;
const MAX_HEARD_SHARE = 0.25;
/** If members were heard in the first and the last, the network worked for the whole pass in between. */
const PASSES = 3;
/** Members for each gossip interval. Their answers fit a socket's buffer. */
const BATCH = 200;
/** Probe intervals to wait for answers after a pass. */
const PAUSE_ROUNDS = 2;
