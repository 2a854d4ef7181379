import type { SwimContext } from './context.ts';
import type { Gossip } from './gossip.ts';
import type { Member } from './member.ts';
import { isActive } from './node-info.ts';
import type { Prober } from './prober.ts';

/**
 * Sends heartbeats, which are regular pings to the few peers that the phi accrual failure detector
 * watches. Each round starts a fixed delay after the previous one, so that a pause of the local
 * process is not followed by a burst of heartbeats.
 *
 * Two nodes that watch each other share their heartbeats. The node with the lower id sends them,
 * and the other node takes their arrival as proof of life, for as long as they are regular.
 *
 * When a peer's phi crosses the threshold, the peer is immediately probed, both directly and
 * indirectly. Only the failure of that probe makes the peer suspect; a high phi alone does not.
 */
export class Heartbeats {
  readonly #context: SwimContext;
  readonly #gossip: Gossip;
  readonly #prober: Prober;
  readonly #pendingHeartbeats = new Map<string, { readonly sequence: number; readonly sentMs: number }>();
  /**
   * For each peer whose phi has triggered a probe, the time until which its phi may not trigger
   * another one. The regular probes continue in the meantime.
   */
  readonly #cooldownUntilMs = new Map<string, number>();
  /** The latest heartbeat that each watched peer with a lower id has sent to the local node. */
  readonly #receivedHeartbeats = new Map<string, ReceivedHeartbeat>();

  constructor(context: SwimContext, gossip: Gossip, prober: Prober) {
    this.#context = context;
    this.#gossip = gossip;
    this.#prober = prober;
  }

  /** Sends a heartbeat to each watched peer, and schedules the next round. */
  tick(now: number): void {
    const { timers, settings, phi, table } = this.#context;
    timers.set('heartbeat', 0, settings.heartbeatIntervalMs);
    for (const nodeId of phi.watched()) {
      const member = table.get(nodeId);
      if (member === undefined || !isActive(member.state)) continue;
      if (!this.#receivesHeartbeats(nodeId, now)) this.#sendHeartbeat(member, now);
      this.#schedulePhiCheck(nodeId, now);
    }
    this.#forgetUnwatched();
  }

  /**
   * Passes a heartbeat's ack to the phi detector. Returns false if the ack matches no pending
   * heartbeat.
   */
  handleAck(sender: Member, sequence: number, now: number): boolean {
    const heartbeat = this.#pendingHeartbeats.get(sender.nodeId);
    if (heartbeat === undefined || heartbeat.sequence !== sequence) return false;
    this.#pendingHeartbeats.delete(sender.nodeId);
    this.#prober.recordRoundTrip(now - heartbeat.sentMs);
    if (!this.#receivesHeartbeats(sender.nodeId, now)) this.#context.phi.heartbeat(sender.nodeId, now);
    this.#context.timers.cancel('phiCheck', sender.nodeId);
    return true;
  }

  /**
   * Takes a ping from a watched peer as that peer's heartbeat, if the ping follows the previous one
   * by about a heartbeat interval. On the wire, a heartbeat looks like any other ping.
   */
  handlePing({ nodeId }: Member, now: number): void {
    const { self, phi, settings, timers } = this.#context;
    if (nodeId > self.nodeId || !phi.isWatched(nodeId)) return;
    const previous = this.#receivedHeartbeats.get(nodeId);
    const intervals = (now - (previous?.atMs ?? Number.NEGATIVE_INFINITY)) / settings.heartbeatIntervalMs;
    if (previous !== undefined && intervals < MIN_REGULAR_INTERVALS) {
      // A probe may have come just before the heartbeat. The ping that is closer to the due time
      // counts.
      const isCloser = Math.abs(now - previous.dueMs) < Math.abs(previous.atMs - previous.dueMs);
      if (isCloser) previous.atMs = now;
      return;
    }
    const isRegular = intervals < MAX_REGULAR_INTERVALS;
    const dueMs = previous !== undefined && isRegular ? previous.atMs + settings.heartbeatIntervalMs : now;
    this.#receivedHeartbeats.set(nodeId, { atMs: now, dueMs, isRegular });
    if (!isRegular) return;
    phi.begin(nodeId, now);
    // Only now is the time of the previous heartbeat final. If the series has just begun, the time
    // since the ack of the local node's last heartbeat must not count as an interval.
    if (previous?.isRegular) phi.heartbeat(nodeId, previous.atMs);
    else phi.restartPeer(nodeId, now);
    timers.cancel('phiCheck', nodeId);
  }

  /**
   * Handles the timer for the moment at which a silent peer's phi crosses the threshold. Starts a
   * probe of the peer, unless the peer has sent something since the timer was set.
   */
  handlePhiCheck(nodeId: string, now: number): void {
    const { phi, table, settings } = this.#context;
    const member = table.get(nodeId);
    const phiCrossingMs = phi.crossingMs(nodeId);
    if (member === undefined || phiCrossingMs === undefined || !isActive(member.state)) return;
    if (now < phiCrossingMs) return this.#schedulePhiCheck(nodeId, now);
    if (this.#isCoolingDown(nodeId, now)) return;
    this.#cooldownUntilMs.set(nodeId, now + COOLDOWN_ROUNDS * settings.heartbeatIntervalMs);
    this.#prober.begin(member, now, true);
  }

  /**
   * Discards the pending heartbeats and resets the measured silence. This is called after the event
   * loop was blocked, when a missing ack says nothing about the peer.
   */
  voidAll(now: number): void {
    this.#pendingHeartbeats.clear();
    this.#receivedHeartbeats.clear();
    this.#context.phi.restart(now);
  }

  /** Whether a peer's own heartbeats are regular, and its next one is not overdue. */
  #receivesHeartbeats(nodeId: string, now: number): boolean {
    const latest = this.#receivedHeartbeats.get(nodeId);
    const { heartbeatIntervalMs } = this.#context.settings;
    return latest?.isRegular === true && now - latest.atMs < MAX_REGULAR_INTERVALS * heartbeatIntervalMs;
  }

  #sendHeartbeat(member: Member, now: number): void {
    const sequence = this.#context.nextSequence();
    this.#context.phi.begin(member.nodeId, now);
    // If the peer's own heartbeats have stopped, the last of them has yet to be recorded.
    const received = this.#receivedHeartbeats.get(member.nodeId);
    if (received?.isRegular) {
      this.#context.phi.heartbeat(member.nodeId, received.atMs);
      received.isRegular = false;
    }
    this.#pendingHeartbeats.set(member.nodeId, { sequence, sentMs: now });
    this.#context.counters.heartbeatsSent += 1;
    this.#gossip.ping(member, sequence);
  }

  /**
   * Sets a timer for the moment at which the peer's phi will cross the threshold. No timer is
   * needed if the next round of heartbeats comes first, because that round checks again.
   */
  #schedulePhiCheck(nodeId: string, now: number): void {
    const { phi, timers, settings } = this.#context;
    const phiCrossingMs = phi.crossingMs(nodeId);
    if (
      phiCrossingMs === undefined ||
      phiCrossingMs - now > settings.heartbeatIntervalMs ||
      this.#isCoolingDown(nodeId, now)
    )
      return;
    timers.set('phiCheck', nodeId, phiCrossingMs - now);
  }

  #isCoolingDown(nodeId: string, now: number): boolean {
    return now < (this.#cooldownUntilMs.get(nodeId) ?? 0);
  }

  #forgetUnwatched(): void {
    const { phi } = this.#context;
    for (const byNodeId of [this.#pendingHeartbeats, this.#cooldownUntilMs, this.#receivedHeartbeats])
      for (const nodeId of byNodeId.keys()) if (!phi.isWatched(nodeId)) byNodeId.delete(nodeId);
  }
}

interface ReceivedHeartbeat {
  atMs: number;
  /** When the heartbeat was expected, which is one interval after the heartbeat before it. */
  readonly dueMs: number;
  /** Whether the heartbeat has followed the one before it by about an interval. */
  isRegular: boolean;
}

/**
 * For this many heartbeat intervals after phi has triggered a probe of a peer, it triggers no other
 * probe of the same peer.
 */
const COOLDOWN_ROUNDS = 5;
/**
 * A peer's ping is a regular heartbeat if it follows the previous heartbeat within this range, in
 * heartbeat intervals. An earlier ping is a probe.
 */
const MIN_REGULAR_INTERVALS = 0.9;
const MAX_REGULAR_INTERVALS = 1.25;
