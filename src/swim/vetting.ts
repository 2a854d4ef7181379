import { randomInteger } from '../ports/environment.ts';
import type { Allowance } from './allowance.ts';
import type { ClusterView } from './cluster-view.ts';
import type { SwimContext } from './context.ts';
import type { MemberRecord } from './exchange.ts';
import type { ReliablePingResult } from './prober.ts';
import type { RollCall } from './roll-call.ts';

/**
 * Gets real nodes into the view when the {@link Allowance} runs low. A reliable ping is answered only with the certificate of the node that is meant.
 *
 * - It pings a random sample of the members, which earns places if nearly all answer.
 * - Gossip that finds no place is dropped, because anyone can flood it. This node then exchanges views with a member that it knows to be real.
 * - Nodes in such an answer that find no place wait outside the view, in one list for each sender. So a bad member cannot crowd out what others tell.
 * - For as long as samples keep failing, it goes on exchanging views and pings the waiting nodes one by one. Those that answer get in, and let this node in too.
 */
export class Vetting {
  readonly #context: SwimContext;
  readonly #view: ClusterView;
  readonly #allowance: Allowance;
  readonly #rollCall: RollCall;
  /** By sender, the next to have its turn first. No list is empty. */
  readonly #lists = new Map<string, List>();
  /** The pings under way, by token. */
  readonly #sampled = new Map<number, string>();
  readonly #tried = new Map<number, Waiting>();
  #sample = { answered: 0, silent: 0 };
  #pausedUntilMs = 0;
  /** Rounds of doubt since a waiting node last got in. */
  #idleRounds = 0;

  constructor(context: SwimContext, parts: { readonly view: ClusterView; readonly allowance: Allowance; readonly rollCall: RollCall }) {
    this.#context = context;
    this.#view = parts.view;
    this.#allowance = parts.allowance;
    this.#rollCall = parts.rollCall;
  }

  /** Takes in the records with which `from` answered an exchange of views. False if some have to wait. */
  hearAnswer(records: readonly MemberRecord[], from: string, now: number): boolean {
    const waiting = records.filter((record) => !this.#hear({ record, from }, now));
    if (waiting.length === 0) return true;
    this.#lists.delete(from);
    const lists = [...this.#lists.values()];
    const oldest = lists.sort((a, b) => a.heardMs - b.heardMs)[0];
    if (oldest !== undefined && lists.length >= MAX_LISTS) this.#lists.delete(oldest.from);
    this.#lists.set(from, { from, records: waiting, heardMs: now });
    return false;
  }

  /** The allowance is low, or was when the last sample ended. */
  tick(now: number): void {
    const { isLearning, timers, settings, table, random } = this.#context;
    if (!isLearning || this.#sampled.size > 0) return;
    if (now < this.#pausedUntilMs) return timers.set('vetting', 0, this.#pausedUntilMs - now);
    this.#letIn(now);
    const { isInDoubt, isLow, refusedSinceMs } = this.#allowance;
    const pauseMs = PAUSE_ROUNDS * settings.probeIntervalMs;
    // The answer is best taken when there is room for it, but a bad member can see to it that there never is.
    const isDue = refusedSinceMs !== undefined && ((!isLow && this.#lists.size === 0) || now - refusedSinceMs >= pauseMs);
    if (isDue || isInDoubt) this.#askForMissed();
    if (isInDoubt) {
      this.#context.drop('manyUnproven', '');
      this.#rollCall.noteSignOfAttack(now);
      this.#pausedUntilMs = now + Math.min(pauseMs * (++this.#idleRounds > EAGER_ROUNDS ? IDLE_FACTOR : 1), MAX_PAUSE_MS);
      while (this.#tried.size < PINGS && this.#lists.size > 0) this.#tryNext();
    }
    if (!isLow) return;
    this.#sample = { answered: 0, silent: 0 };
    // Suspects too: a member can keep its made-up nodes suspect forever.
    for (const member of table.sampleActive(PINGS, random)) this.#sampled.set(this.#ping(member), member.nodeId);
  }

  /** True if the reliable ping was one of these. */
  handleReliable(token: number, result: ReliablePingResult, now: number): boolean {
    const tried = this.#tried.get(token);
    const nodeId = tried?.record.nodeId ?? this.#sampled.get(token);
    if (nodeId === undefined) return false;
    this.#tried.delete(token);
    this.#sampled.delete(token);
    if (!this.#context.isLearning) return true;
    const isProven = result.kind === 'answered' && result.nodeId === nodeId;
    if (isProven) this.#allowance.noteProof(nodeId, now);
    if (tried === undefined) this.#count(isProven);
    else if (isProven) {
      this.#idleRounds = 0;
      this.#hear(tried, now);
      if (this.#allowance.isInDoubt) this.#tryNext();
    }
    return true;
  }

  #count(isAnswered: boolean): void {
    this.#sample[isAnswered ? 'answered' : 'silent'] += 1;
    if (this.#sampled.size > 0) return;
    const { answered, silent } = this.#sample;
    this.#allowance.noteSample(answered, silent);
    if (silent === 0) this.#pausedUntilMs = 0;
    const { isInDoubt, isLow, refusedSinceMs } = this.#allowance;
    if (!isInDoubt) this.#idleRounds = 0;
    const isRecovering = isLow && silent === 0;
    if (isInDoubt || isRecovering || refusedSinceMs !== undefined || this.#lists.size > 0) this.#context.timers.set('vetting', 0, 0);
  }

  /** False if the node has to wait. What a newcomer learns here is no news to the cluster, so it does not pass it on. */
  #hear({ record, from }: Waiting, now: number): boolean {
    const { table, queue, toGreet, counters } = this.#context;
    const isNew = table.get(record.nodeId) === undefined;
    // Only the view knows whether a record needs a place.
    const refusedBefore = counters.dropped.unproven;
    this.#view.hearRecord(record, from, now);
    if (isNew && toGreet !== undefined) queue.forget(record.nodeId);
    return counters.dropped.unproven === refusedBefore;
  }

  /** Hands out the places, to the lists in turn. */
  #letIn(now: number): void {
    for (const { from, heardMs } of this.#lists.values()) if (now - heardMs >= MAX_WAIT_MS) this.#lists.delete(from);
    while (this.#allowance.hasPlace) {
      const next = this.#takeNext(false);
      if (next === undefined) return;
      this.#hear(next, now);
    }
  }

  /** Senders list first the nodes whose certificates they saw last. Every other pick is random, so that silent nodes there cannot block the rest. */
  #tryNext(): void {
    const next = this.#takeNext(this.#context.random.next() < 0.5);
    if (next !== undefined) this.#tried.set(this.#ping(next.record), next);
  }

  #takeNext(isRandom: boolean): Waiting | undefined {
    const [list] = this.#lists.values();
    if (list === undefined) return undefined;
    const { from, records } = list;
    const [record] = records.splice(isRandom ? randomInteger(this.#context.random, records.length) : 0, 1);
    this.#lists.delete(from);
    if (records.length > 0) this.#lists.set(from, list);
    return record && { record, from };
  }

  #askForMissed(): void {
    const { table, random } = this.#context;
    this.#allowance.refusedSinceMs = undefined;
    const proven = table.active.filter(({ nodeId }) => this.#allowance.provenAtMs(nodeId) !== undefined);
    const partners = proven.length > 0 ? proven : table.active;
    const partner = partners[randomInteger(random, partners.length)];
    if (partner !== undefined) this.#context.requestSync(partner, 'unknownSender');
  }

  #ping({ nodeId, address }: Pick<MemberRecord, 'nodeId' | 'address'>): number {
    const token = this.#context.nextSequence();
    const timeoutMs = Math.max(this.#context.settings.probeTimeoutMs, HANDSHAKE_MS);
    this.#context.push({ kind: 'sendReliablePing', token, nodeId, address, timeoutMs, isOnce: true });
    return token;
  }
}

interface List {
  readonly from: string;
  readonly records: MemberRecord[];
  readonly heardMs: number;
}

interface Waiting {
  readonly record: MemberRecord;
  readonly from: string;
}

/** The size of a sample, and the waiting nodes that are pinged at a time. */
const PINGS = 8;
const HANDSHAKE_MS = 3000;
/** Probe intervals from one sample to the next while they fail. */
const PAUSE_ROUNDS = 2;
/** Ports may stay closed for good. So after this many rounds that let no node in, the pauses are longer. */
const EAGER_ROUNDS = 60;
const IDLE_FACTOR = 8;
/** Each holds one message at most. */
const MAX_LISTS = 4;
/** Older news could bring back nodes that have failed since. */
const MAX_WAIT_MS = 30_000;
/** A list is used after the pause in which it came, so it must outlast one. */
const MAX_PAUSE_MS = 20_000;
