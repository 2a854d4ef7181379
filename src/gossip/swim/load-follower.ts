import type { SwimContext } from './context.ts';
import type { Gossip } from './gossip.ts';
import type { Member } from './member.ts';
import { isActive } from './node-info.ts';

/**
 * Keeps the loads of selected ("followed") members up to date for load balancing. Every datagram
 * carries its sender's load, but in a large cluster two given nodes rarely exchange a datagram. So
 * the local node pings the followed members whose load is older than `loadIntervalMs`, a few at a
 * time.
 */
export class LoadFollower {
  readonly #context: SwimContext;
  readonly #gossip: Gossip;
  #followedNodeIds = new Set<string>();
  /** The ids of the followed members that have yet to be checked in the current round. */
  #remainingInRound: string[] = [];
  /** The sequence number of the unacknowledged load ping to each member, by node id. */
  readonly #pendingPings = new Map<string, number>();
  /**
   * The pings that the last tick did not need. The next tick may use them, if several loads expire
   * together.
   */
  #unusedPings = 0;

  constructor(context: SwimContext, gossip: Gossip) {
    this.#context = context;
    this.#gossip = gossip;
  }

  /** Replaces the set of followed nodes. Only the first {@link MAX_FOLLOWED_NODES} ids are used. */
  follow(nodeIds: readonly string[]): void {
    this.#followedNodeIds = new Set(nodeIds.slice(0, MAX_FOLLOWED_NODES));
    for (const nodeId of this.#pendingPings.keys())
      if (!this.#followedNodeIds.has(nodeId)) this.#pendingPings.delete(nodeId);
    const { timers, phase } = this.#context;
    if (phase === 'running' && this.#followedNodeIds.size > 0 && !timers.isSet('loads', 0))
      timers.set('loads', 0, TICK_INTERVAL_MS);
  }

  /**
   * Stores the load that a member has reported. Adds a `loadChanged` effect if the load has changed
   * or the member is followed.
   */
  recordLoad(member: Member, load: number, now: number): void {
    const hasChanged = load !== member.load;
    member.load = load;
    member.loadAtMs = now;
    if (!hasChanged && (this.#followedNodeIds.size === 0 || !this.#followedNodeIds.has(member.nodeId))) return;
    const { nodeId, serviceLoads } = member;
    this.#context.push({ kind: 'loadChanged', nodeId, load, atMs: now, ...(serviceLoads && { serviceLoads }) });
  }

  /** Pings the next few followed members whose load is out of date, and schedules the next tick. */
  tick(now: number): void {
    if (this.#followedNodeIds.size === 0) return;
    this.#context.timers.set('loads', 0, TICK_INTERVAL_MS);
    const pingsPerTick = Math.ceil(
      (this.#followedNodeIds.size * TICK_INTERVAL_MS) / this.#context.settings.loadIntervalMs,
    );
    let pingsLeft = Math.min(MAX_PINGS_PER_TICK, this.#unusedPings + pingsPerTick);
    // Check at most as many nodes as are followed, so that the loop ends even if none needs a ping.
    for (let checksLeft = this.#followedNodeIds.size; checksLeft > 0 && pingsLeft > 0; checksLeft--)
      if (this.#pingIfStale(this.#nextFollowedId(), now)) pingsLeft -= 1;
    this.#unusedPings = pingsLeft;
  }

  /** Completes a load ping. Returns false if the ack matches no pending load ping. */
  handleAck(sender: Member, sequence: number): boolean {
    if (this.#pendingPings.get(sender.nodeId) !== sequence) return false;
    this.#pendingPings.delete(sender.nodeId);
    return true;
  }

  #pingIfStale(nodeId: string | undefined, now: number): boolean {
    // Check that the node is still followed, because `follow` may have been called during the
    // round.
    const member =
      nodeId !== undefined && this.#followedNodeIds.has(nodeId) ? this.#context.table.get(nodeId) : undefined;
    if (member === undefined || !isActive(member.state)) return false;
    if (member.loadAtMs !== undefined && now - member.loadAtMs < this.#context.settings.loadIntervalMs) return false;
    const sequence = this.#context.nextSequence();
    this.#pendingPings.set(member.nodeId, sequence);
    this.#context.counters.loadPingsSent += 1;
    this.#gossip.ping(member, sequence);
    return true;
  }

  #nextFollowedId(): string | undefined {
    if (this.#remainingInRound.length === 0) this.#remainingInRound = [...this.#followedNodeIds];
    return this.#remainingInRound.pop();
  }
}

/** The maximum number of nodes whose load is kept up to date. */
export const MAX_FOLLOWED_NODES = 256;
/** With a tick every 100 ms, this limits load pings to 50 a second. */
const MAX_PINGS_PER_TICK = 5;
const TICK_INTERVAL_MS = 100;
