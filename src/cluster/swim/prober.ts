import { type Random, randomInteger } from '../../base/interfaces/environment.ts';
import type { ClusterView } from './cluster-view.ts';
import type { SwimContext } from './context.ts';
import type { Gossip } from './gossip.ts';
import { hasAddress, type Member, type MemberTable, shuffled } from './member.ts';
import type { PingRequestPart } from './messages.ts';
import { isActive } from './node-info.ts';

/** How a `sendReliablePing` ended. */
export type ReliablePingResult =
  | { readonly kind: 'answered'; readonly nodeId: string; readonly epoch: number; readonly incarnation: number }
  | { readonly kind: 'failed' };

/**
 * Probes one member a round, in shuffled order.
 *
 * ```
 * direct    -> answered   an ack in time                          (the member is fine)
 *           -> indirect   no ack within the direct timeout: asks relays and the reliable transport
 * indirect  -> answered   any ack, even a late direct one
 *           -> failed     no ack until the verdict is due         (the member becomes suspect)
 * ```
 * When phi crosses its threshold, a probe starts as `indirect` at once, alongside the direct ping.
 */
export class Prober {
  readonly #context: SwimContext;
  readonly #gossip: Gossip;
  readonly #view: ClusterView;
  readonly #roundTrips = new RoundTripWindow();
  readonly #probes = new Map<number, Probe>();

  constructor(context: SwimContext, parts: { readonly gossip: Gossip; readonly view: ClusterView }) {
    this.#context = context;
    this.#gossip = parts.gossip;
    this.#view = parts.view;
  }

  /** A round is due: probes the next member. */
  tick(now: number): void {
    const { timers, health, settings, probeList } = this.#context;
    timers.set('probe', 0, health.scale(settings.probeIntervalMs));
    const member = probeList.next();
    if (member !== undefined) this.begin(member, now);
    // Otherwise only a successful probe lowers the score, and a lone node would keep its score
    // forever.
    else health.add(-1);
  }

  /** Probes one member. With `isFull`, tries all ways at once. */
  begin(member: Member, now: number, isFull = false): void {
    const { timers, counters } = this.#context;
    const sequence = this.#context.nextSequence();
    const { nodeId, epoch } = member;
    const probe: Probe = { nodeId, epoch, sentMs: now, stage: 'direct', relays: [], nacks: new Set() };
    this.#probes.set(sequence, probe);
    counters.probesSent += 1;
    this.#ping(member, sequence);
    const directMs = this.directTimeoutMs;
    if (isFull) this.#goIndirect(sequence, probe);
    else timers.set('probeDirect', sequence, directMs);
    timers.set('probeVerdict', sequence, isFull ? this.#indirectMs(0) : directMs + this.#indirectMs(directMs));
  }

  /** How long to wait for a direct response before asking others. */
  get directTimeoutMs(): number {
    const { probeTimeoutMinMs, probeTimeoutMs } = this.#context.settings;
    return this.#roundTrips.timeoutMs(probeTimeoutMinMs, probeTimeoutMs);
  }

  /** A measured round trip to any member. */
  noteRoundTrip(roundTripMs: number): void {
    this.#roundTrips.add(roundTripMs);
  }

  /** There is no direct response yet. */
  handleDirectTimeout(sequence: number): void {
    const probe = this.#probes.get(sequence);
    if (probe?.stage !== 'direct') return;
    if (this.#context.table.get(probe.nodeId)?.state === 'alive') this.#context.loss.note(false);
    this.#goIndirect(sequence, probe);
  }

  /** True if the ack answered a probe. */
  handleAck(sender: Member, sequence: number, now: number): boolean {
    const probe = this.#probes.get(sequence);
    if (probe === undefined) return false;
    if (sender.nodeId === probe.nodeId) {
      if (sender.epoch !== probe.epoch) return false;
      this.noteRoundTrip(now - probe.sentMs);
      if (probe.stage === 'direct') this.#context.loss.note(true);
    } else if (!probe.relays.includes(sender.nodeId)) return false;
    else this.#context.counters.probesSavedIndirectly += 1;
    this.#succeed(sequence);
    return true;
  }

  /** True if the nack belonged to a probe. */
  handleNack(sender: Member, sequence: number): boolean {
    const probe = this.#probes.get(sequence);
    if (!probe?.relays.includes(sender.nodeId)) return false;
    probe.nacks.add(sender.nodeId);
    return true;
  }

  /** The end of the reliable ping of a probe. */
  handleReliable(sequence: number, result: ReliablePingResult): void {
    const probe = this.#probes.get(sequence);
    if (probe === undefined || result.kind === 'failed') return;
    const member = this.#context.table.get(probe.nodeId);
    if (result.nodeId === probe.nodeId && result.epoch === probe.epoch) {
      this.#context.counters.probesSavedIndirectly += 1;
      return this.#succeed(sequence);
    }
    probe.isReplaced = true;
    if (member !== undefined && result.nodeId === probe.nodeId && result.epoch > member.epoch)
      this.#context.requestSync(member, 'newLife');
  }

  /** The time is up: the member becomes suspect, unless it just answered a call. */
  handleVerdict(sequence: number, now: number): void {
    const probe = this.#probes.get(sequence);
    if (probe === undefined) return;
    this.#end(sequence);
    const { counters, health, settings, table } = this.#context;
    counters.probesFailed += 1;
    health.add(this.#ownFault(probe));
    const member = table.get(probe.nodeId);
    if (member === undefined || member.epoch !== probe.epoch || !isActive(member.state)) return;
    const hasAnswered = member.lastCallMs !== undefined && now - member.lastCallMs < settings.probeIntervalMs;
    if (hasAnswered && !probe.isReplaced) counters.probesVetoed += 1;
    else this.#view.suspect(member, now);
  }

  /** This process was blocked, so the probes in flight prove nothing. */
  voidAll(): void {
    for (const sequence of [...this.#probes.keys()]) this.#end(sequence);
  }

  /**
   * How much a failed probe speaks against this node itself: if relays sent no nack, its own
   * network may be bad. While it hears other nodes, only relays that it heard since count. After
   * the loss of many nodes at once most relays are gone too, which is not this node's fault.
   */
  #ownFault(probe: Probe): number {
    const { lastHeardMs, table, without } = this.#context;
    if (probe.relays.length === 0 || without.has('nack')) return 1;
    const silent = probe.relays.filter((nodeId) => !probe.nacks.has(nodeId));
    if (lastHeardMs < probe.sentMs) return silent.length;
    return silent.filter((nodeId) => (table.get(nodeId)?.lastContactMs ?? -1) >= probe.sentMs).length;
  }

  #ping(member: Member, sequence: number): void {
    const { nodeId, epoch, incarnation } = member;
    if (member.state !== 'suspect' || this.#context.without.has('buddy')) return this.#gossip.ping(member, sequence);
    // Lifeguard's buddy rule: the suspect itself must be the first to know.
    this.#gossip.ping(member, sequence, {
      kind: 'suspect',
      nodeId,
      epoch,
      incarnation,
      from: this.#context.self.nodeId,
    });
  }

  #goIndirect(sequence: number, probe: Probe): void {
    const { table, settings, random } = this.#context;
    probe.stage = 'indirect';
    const target = table.get(probe.nodeId);
    if (target === undefined) return;
    const timeoutMs = Math.round(settings.probeTimeoutMs);
    const relays = table.sampleActive(
      settings.indirectProbes,
      random,
      (member) => member.state === 'alive' && member !== target,
    );
    probe.relays = relays.map((member) => member.nodeId);
    for (const relay of relays) {
      const { nodeId, epoch } = probe;
      this.#gossip.send(relay.gossipAddress, {
        kind: 'pingRequest',
        sequence,
        targetId: nodeId,
        targetEpoch: epoch,
        timeoutMs,
      });
    }
    if (!settings.reliablePing) return;
    this.#context.push({
      kind: 'sendReliablePing',
      token: sequence,
      nodeId: probe.nodeId,
      address: target.address,
      timeoutMs,
    });
  }

  /**
   * How long to wait for indirect responses: longer if this node is slow, but never beyond the
   * round.
   */
  #indirectMs(directMs: number): number {
    const { health, settings } = this.#context;
    return Math.min(health.scale(settings.probeTimeoutMs), health.scale(settings.probeIntervalMs) - directMs);
  }

  #succeed(sequence: number): void {
    this.#end(sequence);
    this.#context.health.add(-1);
  }

  #end(sequence: number): void {
    this.#probes.delete(sequence);
    this.#context.timers.cancel('probeDirect', sequence);
    this.#context.timers.cancel('probeVerdict', sequence);
  }
}

interface Probe {
  readonly nodeId: string;
  readonly epoch: number;
  readonly sentMs: number;
  stage: 'direct' | 'indirect';
  /** The nodes asked to ping the member. */
  relays: readonly string[];
  /** Those of them that got no response either. */
  readonly nacks: Set<string>;
  /**
   * Another process answered the reliable ping, so responses to calls say nothing about the member.
   */
  isReplaced?: boolean;
}

/**
 * Pings members on behalf of others and passes the response on. If there is none after 80 % of the
 * asker's timeout, the relay sends a nack, so that the asker knows that its own network works. A
 * late response is still passed on for a while.
 */
export class Relay {
  readonly #context: SwimContext;
  readonly #gossip: Gossip;
  readonly #jobs = new Map<number, Job>();

  constructor(context: SwimContext, gossip: Gossip) {
    this.#context = context;
    this.#gossip = gossip;
  }

  /** A member asks this node to ping another. */
  begin(asker: Member, part: PingRequestPart): void {
    const target = this.#context.table.get(part.targetId);
    if (target === undefined || target.epoch !== part.targetEpoch || !hasAddress(target)) {
      return this.#context.drop('unknownTarget', asker.gossipAddress);
    }
    if (this.#jobs.size >= MAX_JOBS) return this.#context.drop('overloaded', asker.gossipAddress);
    const sequence = this.#context.nextSequence();
    const timeoutMs = Math.min(part.timeoutMs, MAX_TIMEOUT_MS);
    const job = {
      askerId: asker.nodeId,
      askerSequence: part.sequence,
      targetId: part.targetId,
      timeoutMs,
      isNackSent: false,
    };
    this.#jobs.set(sequence, job);
    this.#context.timers.set('relay', sequence, timeoutMs * NACK_AT);
    this.#gossip.ping(target, sequence);
  }

  /** True if the ack answered a relayed ping. */
  handleAck(sender: Member, sequence: number): boolean {
    const job = this.#jobs.get(sequence);
    if (job === undefined || job.targetId !== sender.nodeId) return false;
    this.#end(sequence);
    this.#answer(job, 'ack');
    return true;
  }

  /** The target has not answered yet. */
  handleTimer(sequence: number): void {
    const job = this.#jobs.get(sequence);
    if (job === undefined) return;
    if (job.isNackSent) return this.#end(sequence);
    job.isNackSent = true;
    if (!this.#context.without.has('nack')) this.#answer(job, 'nack');
    this.#context.timers.set('relay', sequence, job.timeoutMs);
  }

  #answer(job: Job, kind: 'ack' | 'nack'): void {
    const asker = this.#context.table.get(job.askerId);
    if (asker !== undefined) this.#gossip.send(asker.gossipAddress, { kind, sequence: job.askerSequence });
  }

  #end(sequence: number): void {
    this.#jobs.delete(sequence);
    this.#context.timers.cancel('relay', sequence);
  }
}

interface Job {
  readonly askerId: string;
  readonly askerSequence: number;
  readonly targetId: string;
  readonly timeoutMs: number;
  isNackSent: boolean;
}

/** As a share of the asker's timeout. */
const NACK_AT = 0.8;
const MAX_TIMEOUT_MS = 60_000;
const MAX_JOBS = 256;

/**
 * Derives the timeout of direct probes from recent round trips: four times the 99th percentile. On
 * a fast network the indirect probes then start sooner. Late responses to the direct probe still
 * count until the verdict.
 */
export class RoundTripWindow {
  readonly #samples = new Float64Array(WINDOW);
  #count = 0;
  #percentileMs = 0;

  add(roundTripMs: number): void {
    this.#samples[this.#count % WINDOW] = roundTripMs;
    this.#count += 1;
    this.#percentileMs = Math.max(roundTripMs, this.#percentileMs);
    if (this.#count % RECOMPUTE_EVERY === 0) this.#percentileMs = this.#percentile();
  }

  /** The timeout within these bounds; `maxMs` until there are enough samples. */
  timeoutMs(minMs: number, maxMs: number): number {
    if (this.#count < ENOUGH) return maxMs;
    return Math.min(maxMs, Math.max(minMs, FACTOR * this.#percentileMs));
  }

  #percentile(): number {
    const filled = this.#samples.slice(0, Math.min(this.#count, WINDOW)).sort();
    return filled[Math.ceil(filled.length * 0.99) - 1] ?? 0;
  }
}

const WINDOW = 128;
const RECOMPUTE_EVERY = 16;
const ENOUGH = 8;
const FACTOR = 4;

/**
 * The order of probes: a shuffled round robin, so that every node is probed once a round and a
 * failure is found in bounded time (SWIM, section 4.3). No round begins with the node that ended
 * the last one.
 */
export class ProbeList {
  readonly #table: MemberTable;
  readonly #random: Random;
  #round: string[] = [];
  readonly #inRound = new Set<string>();
  #next = 0;
  #last: string | undefined;

  constructor(table: MemberTable, random: Random) {
    this.#table = table;
    this.#random = random;
  }

  /**
   * Inserts a member that now takes part at a random position in the rest of the round. One that
   * comes back keeps its position.
   */
  add(nodeId: string): void {
    if (this.#inRound.has(nodeId)) return;
    this.#inRound.add(nodeId);
    const place = this.#next + randomInteger(this.#random, this.#round.length - this.#next + 1);
    // The member that it displaces goes to the end, which is fine because the order is random.
    const displaced = this.#round[place];
    this.#round[place] = nodeId;
    if (displaced !== undefined) this.#round.push(displaced);
    // Made-up nodes can come and go much faster than a round ends.
    if (this.#round.length > 2 * this.#table.size + SPARE_PLACES) this.#beginRound();
  }

  /** The next active member to probe, if any. */
  next(): Member | undefined {
    if (this.#table.active.length === 0) return undefined;
    const member = this.#take();
    if (member !== undefined) return member;
    this.#beginRound();
    return this.#take();
  }

  #take(): Member | undefined {
    while (this.#next < this.#round.length) {
      const member = this.#table.get(this.#round[this.#next++] as string);
      if (member === undefined || !isActive(member.state)) continue;
      this.#last = member.nodeId;
      return member;
    }
    return undefined;
  }

  #beginRound(): void {
    this.#round = shuffled(this.#table.active, this.#random).map((member) => member.nodeId);
    this.#next = 0;
    this.#inRound.clear();
    for (const nodeId of this.#round) this.#inRound.add(nodeId);
    const first = this.#round[0];
    if (first !== undefined && first === this.#last && this.#round.length > 1) {
      const other = 1 + randomInteger(this.#random, this.#round.length - 1);
      this.#round[0] = this.#round[other] as string;
      this.#round[other] = first;
    }
  }
}

/** Slots in a round for members that were forgotten since it began. */
const SPARE_PLACES = 1_000;

/**
 * Estimates the loss of datagrams from direct probes, which are answered if both the ping and its
 * ack get through. News is then sent more often, so that as many copies arrive as without loss.
 * Otherwise, with 300 nodes and 30 % loss, each node hears a change 8.4 times on average, and 300 *
 * e^-8.4 = 7 % of all changes miss a node until the next exchange of views.
 */
export class LossEstimate {
  /** Share of direct probes that were answered. Recent ones count most. */
  #answered = 1;

  /** The result of a direct probe of a node that was not suspect. */
  note(isAnswered: boolean): void {
    this.#answered += ((isAnswered ? 1 : 0) - this.#answered) * WEIGHT;
  }

  /** How many times more often to send news: 1 without loss, at most 2. */
  get resendFactor(): number {
    return Math.min(MAX_FACTOR, 1 / Math.sqrt(this.#answered));
  }
}

/** Weight of the latest probe. The estimate follows a change within about 20 probes. */
const WEIGHT = 1 / 16;
const MAX_FACTOR = 2;
