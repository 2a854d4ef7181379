import type { ClusterView } from './cluster-view.ts';
import type { SwimContext } from './context.ts';
import { type ReliablePingResult, SEED_REPLY_TIMEOUT_MS } from './exchange.ts';
import type { Gossip } from './gossip.ts';
import { hasAddress, type Member } from './member.ts';
import type { PingRequestPart } from './messages.ts';
import { isActive } from './node-info.ts';

/**
 * SWIM's failure detector (SWIM, section 3.1). It probes one member in each probe interval, in a
 * shuffled order. A probe goes through these stages:
 *
 * ```
 * direct    -> succeeded  an ack arrived in time
 *           -> indirect   no ack arrived within the direct timeout, so the member is pinged
 *                         through other members (relays) and over the reliable transport
 * indirect  -> succeeded  any ack arrived, including a late direct one
 *           -> failed     no ack arrived before the final deadline; the member becomes suspect
 * ```
 *
 * When a member's phi crosses the threshold, a probe starts in the `indirect` stage, and sends the
 * direct ping at the same time.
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

  /** Probes the next member, and schedules the next probe. */
  tick(now: number): void {
    const { timers, health, settings, probeList } = this.#context;
    timers.set('probe', 0, health.scale(settings.probeIntervalMs));
    const member = probeList.next();
    if (member !== undefined) this.begin(member, now);
    // There is no member to probe. Improve the health score anyway, because otherwise only a
    // successful probe improves it, and a node that is alone would keep a bad score forever.
    else health.add(-1);
  }

  /**
   * Starts a probe of a member. Normally the indirect pings are sent only after the direct ping has
   * timed out. If `startsIndirect` is true, they are sent together with the direct ping.
   */
  begin(member: Member, now: number, startsIndirect = false): void {
    const { timers, counters } = this.#context;
    const sequence = this.#context.nextSequence();
    const { nodeId, epoch } = member;
    const probe: Probe = { nodeId, epoch, sentMs: now, stage: 'direct', relays: [], nacks: new Set() };
    this.#probes.set(sequence, probe);
    counters.probesSent += 1;
    this.#ping(member, sequence);
    const directTimeoutMs = this.directTimeoutMs;
    if (startsIndirect) this.#startIndirectProbe(sequence, probe);
    else timers.set('probeDirect', sequence, directTimeoutMs);
    timers.set(
      'probeVerdict',
      sequence,
      startsIndirect ? this.#indirectTimeoutMs(0) : directTimeoutMs + this.#indirectTimeoutMs(directTimeoutMs),
    );
  }

  /** How long a probe waits for a direct ack before it asks other members to ping the target. */
  get directTimeoutMs(): number {
    const { probeTimeoutMinMs, probeTimeoutMs } = this.#context.settings;
    return this.#roundTrips.timeoutMs(probeTimeoutMinMs, probeTimeoutMs);
  }

  /** Records a round-trip time to any member, from which the direct timeout is derived. */
  recordRoundTrip(roundTripMs: number): void {
    this.#roundTrips.add(roundTripMs);
  }

  /** Moves a probe to the indirect stage, because no direct ack has arrived in time. */
  handleDirectTimeout(sequence: number): void {
    const probe = this.#probes.get(sequence);
    if (probe?.stage !== 'direct') return;
    if (this.#context.table.get(probe.nodeId)?.state === 'alive') this.#context.loss.record(false);
    this.#startIndirectProbe(sequence, probe);
  }

  /**
   * Completes the probe to which an ack belongs. Returns false if the ack matches no pending probe.
   */
  handleAck(sender: Member, sequence: number, now: number): boolean {
    const probe = this.#probes.get(sequence);
    if (probe === undefined) return false;
    if (sender.nodeId === probe.nodeId) {
      if (sender.epoch !== probe.epoch) return false;
      this.recordRoundTrip(now - probe.sentMs);
      if (probe.stage === 'direct') this.#context.loss.record(true);
    } else if (!probe.relays.includes(sender.nodeId)) return false;
    else this.#context.counters.probesSavedIndirectly += 1;
    this.#markProbeSucceeded(sequence);
    return true;
  }

  /**
   * Records that a relay could not reach the target either. Returns false if the nack matches no
   * pending probe.
   */
  handleNack(sender: Member, sequence: number): boolean {
    const probe = this.#probes.get(sequence);
    if (!probe?.relays.includes(sender.nodeId)) return false;
    probe.nacks.add(sender.nodeId);
    return true;
  }

  /** Handles the result of the ping that a probe has sent over the reliable transport. */
  handleReliable(sequence: number, result: ReliablePingResult): void {
    const probe = this.#probes.get(sequence);
    if (probe === undefined || result.kind === 'failed') return;
    const member = this.#context.table.get(probe.nodeId);
    if (result.nodeId === probe.nodeId && result.epoch === probe.epoch) {
      this.#context.counters.probesSavedIndirectly += 1;
      return this.#markProbeSucceeded(sequence);
    }
    probe.isReplaced = true;
    if (member !== undefined && result.nodeId === probe.nodeId && result.epoch > member.epoch)
      this.#context.requestSync(member, 'newLife');
  }

  /**
   * Handles the final deadline of a probe that received no ack. The member becomes suspect, unless
   * a call or a response has arrived from it within the last probe interval, or it may still be
   * waiting for its seed's reply.
   */
  handleVerdict(sequence: number, now: number): void {
    const probe = this.#probes.get(sequence);
    if (probe === undefined) return;
    this.#endProbe(sequence);
    const { counters, health, settings, table } = this.#context;
    counters.probesFailed += 1;
    health.add(this.#healthPenalty(probe));
    const member = table.get(probe.nodeId);
    if (member === undefined || member.epoch !== probe.epoch || !isActive(member.state)) return;
    if (member.state === 'alive' && this.#mayAwaitSeed(member, now)) return;
    const hasRecentCall = member.lastCallMs !== undefined && now - member.lastCallMs < settings.probeIntervalMs;
    if (hasRecentCall && !probe.isReplaced) counters.probesVetoed += 1;
    else this.#view.suspect(member, now);
  }

  /**
   * Whether a member may still be waiting for its seed's reply. Such a node lacks the gossip key,
   * so it can neither respond to a ping nor refute a suspicion. A node that has joined greets other
   * members, and those suspect it if it dies.
   *
   * Seeds are slow only while many nodes join, so the allowance grows with the number of recent
   * joins. With a fixed allowance, a single node that dies during its join would long hold up
   * handoffs.
   */
  #mayAwaitSeed({ hasGossiped, joinedAtMs }: Member, now: number): boolean {
    if (hasGossiped || now - joinedAtMs >= SEED_REPLY_TIMEOUT_MS) return false;
    const recentJoins = this.#context.table.active.filter((other) => now - other.joinedAtMs < SEED_REPLY_TIMEOUT_MS);
    return now - joinedAtMs < recentJoins.length * ALLOWANCE_PER_JOIN_MS;
  }

  /**
   * Discards all pending probes. This is called after the event loop was blocked, when a missing
   * ack says nothing about the probed member.
   */
  voidAll(): void {
    for (const sequence of [...this.#probes.keys()]) this.#endProbe(sequence);
  }

  /**
   * Returns how much a failed probe adds to the local health score, in which higher is worse. A
   * relay that cannot reach the target should respond with a nack. A missing nack suggests that the
   * local node's own network is faulty, so each one adds a point.
   *
   * A relay may also be silent because it has failed, which is likely after many nodes fail at
   * once. That is not the local node's fault. So if any datagram has arrived since the probe began,
   * a missing nack counts only if the local node has heard from that relay in the same time.
   */
  #healthPenalty(probe: Probe): number {
    const { lastHeardMs, table, without } = this.#context;
    if (probe.relays.length === 0 || without.has('nack')) return 1;
    const silentRelayIds = probe.relays.filter((nodeId) => !probe.nacks.has(nodeId));
    if (lastHeardMs < probe.sentMs) return silentRelayIds.length;
    return silentRelayIds.filter((nodeId) => (table.get(nodeId)?.lastContactMs ?? -1) >= probe.sentMs).length;
  }

  #ping(member: Member, sequence: number): void {
    const { nodeId, epoch, incarnation } = member;
    if (member.state !== 'suspect' || this.#context.without.has('buddy')) return this.#gossip.ping(member, sequence);
    // Lifeguard's buddy system: a ping to a suspect carries the suspicion, so that the suspect can
    // refute it as early as possible.
    this.#gossip.ping(member, sequence, {
      kind: 'suspect',
      nodeId,
      epoch,
      incarnation,
      from: this.#context.self.nodeId,
    });
  }

  #startIndirectProbe(sequence: number, probe: Probe): void {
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
   * Returns how long to wait for indirect acks. The wait grows with the local health score, but the
   * whole probe must end within the probe interval, which grows in the same way.
   */
  #indirectTimeoutMs(directMs: number): number {
    const { health, settings } = this.#context;
    return Math.min(health.scale(settings.probeTimeoutMs), health.scale(settings.probeIntervalMs) - directMs);
  }

  #markProbeSucceeded(sequence: number): void {
    this.#endProbe(sequence);
    this.#context.health.add(-1);
  }

  #endProbe(sequence: number): void {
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
  /** The ids of the nodes that were asked to ping the member on behalf of the local node. */
  relays: readonly string[];
  /** The ids of the relays that have reported that the member did not respond to them either. */
  readonly nacks: Set<string>;
  /**
   * Set if a different process responded to the reliable ping at the member's address. Recent calls
   * to that address then do not show that the member is alive.
   */
  isReplaced?: boolean;
}

/**
 * Serves indirect probes: pings a member on behalf of another node, and forwards the ack to that
 * requester. If no ack has arrived after 80 % of the requester's timeout, the relay sends a nack,
 * which shows the requester that its own network works. A late ack is still forwarded for one more
 * timeout period.
 */
export class Relay {
  readonly #context: SwimContext;
  readonly #gossip: Gossip;
  readonly #relayedPings = new Map<number, RelayedPing>();

  constructor(context: SwimContext, gossip: Gossip) {
    this.#context = context;
    this.#gossip = gossip;
  }

  /** Handles a member's request to ping another member on its behalf. */
  begin(requester: Member, part: PingRequestPart): void {
    const target = this.#context.table.get(part.targetId);
    if (target === undefined || target.epoch !== part.targetEpoch || !hasAddress(target)) {
      return this.#context.drop('unknownTarget', requester.gossipAddress);
    }
    if (this.#relayedPings.size >= MAX_RELAYED_PINGS) return this.#context.drop('overloaded', requester.gossipAddress);
    const sequence = this.#context.nextSequence();
    const timeoutMs = Math.min(part.timeoutMs, MAX_TIMEOUT_MS);
    const relayedPing = {
      requesterId: requester.nodeId,
      requesterSequence: part.sequence,
      targetId: part.targetId,
      timeoutMs,
      isNackSent: false,
    };
    this.#relayedPings.set(sequence, relayedPing);
    this.#context.timers.set('relay', sequence, timeoutMs * NACK_AFTER_FRACTION);
    this.#gossip.ping(target, sequence);
  }

  /** Forwards a target's ack to the requester. Returns false if the ack matches no relayed ping. */
  handleAck(sender: Member, sequence: number): boolean {
    const relayedPing = this.#relayedPings.get(sequence);
    if (relayedPing === undefined || relayedPing.targetId !== sender.nodeId) return false;
    this.#endRelayedPing(sequence);
    this.#respond(relayedPing, 'ack');
    return true;
  }

  /**
   * Handles the timer of a relayed ping that has no ack. The first expiry sends the requester a
   * nack, and the second one discards the ping.
   */
  handleTimer(sequence: number): void {
    const relayedPing = this.#relayedPings.get(sequence);
    if (relayedPing === undefined) return;
    if (relayedPing.isNackSent) return this.#endRelayedPing(sequence);
    relayedPing.isNackSent = true;
    if (!this.#context.without.has('nack')) this.#respond(relayedPing, 'nack');
    this.#context.timers.set('relay', sequence, relayedPing.timeoutMs);
  }

  #respond(relayed: RelayedPing, kind: 'ack' | 'nack'): void {
    const requester = this.#context.table.get(relayed.requesterId);
    if (requester !== undefined)
      this.#gossip.send(requester.gossipAddress, { kind, sequence: relayed.requesterSequence });
  }

  #endRelayedPing(sequence: number): void {
    this.#relayedPings.delete(sequence);
    this.#context.timers.cancel('relay', sequence);
  }
}

interface RelayedPing {
  readonly requesterId: string;
  readonly requesterSequence: number;
  readonly targetId: string;
  readonly timeoutMs: number;
  isNackSent: boolean;
}

/** The fraction of the requester's timeout after which the relay sends a nack. */
const NACK_AFTER_FRACTION = 0.8;
const MAX_TIMEOUT_MS = 60_000;
const MAX_RELAYED_PINGS = 256;

/**
 * Derives the timeout of direct probes from recent round-trip times, as four times their 99th
 * percentile. On a fast network, indirect probes therefore start sooner. A short timeout is safe,
 * because a late direct ack still counts until the probe's final deadline.
 */
export class RoundTripWindow {
  readonly #roundTripSamples = new Float64Array(SAMPLE_WINDOW_SIZE);
  #sampleCount = 0;
  #percentileMs = 0;

  add(roundTripMs: number): void {
    this.#roundTripSamples[this.#sampleCount % SAMPLE_WINDOW_SIZE] = roundTripMs;
    this.#sampleCount += 1;
    this.#percentileMs = Math.max(roundTripMs, this.#percentileMs);
    if (this.#sampleCount % SAMPLES_PER_RECOMPUTE === 0) this.#percentileMs = this.#computePercentile();
  }

  /**
   * Returns the timeout, clamped to the given bounds. Returns `maxMs` until there are enough
   * samples.
   */
  timeoutMs(minMs: number, maxMs: number): number {
    if (this.#sampleCount < MIN_SAMPLES) return maxMs;
    return Math.min(maxMs, Math.max(minMs, ROUND_TRIPS_PER_TIMEOUT * this.#percentileMs));
  }

  #computePercentile(): number {
    const sortedSamples = this.#roundTripSamples.slice(0, Math.min(this.#sampleCount, SAMPLE_WINDOW_SIZE)).sort();
    return sortedSamples[Math.ceil(sortedSamples.length * 0.99) - 1] ?? 0;
  }
}

const SAMPLE_WINDOW_SIZE = 128;
const SAMPLES_PER_RECOMPUTE = 16;
const MIN_SAMPLES = 8;
const ROUND_TRIPS_PER_TIMEOUT = 4;

/** With 50 or more recent joins, a node is allowed the whole timeout of a seed's reply. */
const ALLOWANCE_PER_JOIN_MS = 400;
