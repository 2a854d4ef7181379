import { randomInteger } from '../../base/interfaces/environment.ts';
import type { SwimContext } from './context.ts';
import type { Gossip } from './gossip.ts';
import { hasAddress, type Member } from './member.ts';

/**
 * Reconnects nodes after a network partition or a crash. There are three independent mechanisms,
 * all enabled by default. The timers have jitter.
 *
 * - Each node periodically tries to sync with a failed member, with a probability of the number of
 *   failed members divided by the cluster's size. The whole cluster therefore makes about one
 *   attempt per failed member in each interval.
 * - Each node joins through its seeds again: frequently while it is alone, and otherwise rarely.
 * - When a datagram arrives from a member that is marked as suspect, failed or left, the local node
 *   tells the member its state, so that the member can refute it.
 */
export class Heal {
  readonly #context: SwimContext;
  readonly #gossip: Gossip;
  readonly #hasSeeds: boolean;
  #rejoinAttempts = 0;
  #reconnectRound = 0;
  #failuresSeen = 0;
  #wasAlone = true;

  constructor(context: SwimContext, gossip: Gossip, hasSeeds: boolean) {
    this.#context = context;
    this.#gossip = gossip;
    this.#hasSeeds = hasSeeds;
  }

  start(): void {
    this.#scheduleReconnect();
    if (!this.#hasSeeds) return;
    this.#context.push({ kind: 'joinSeeds', reason: 'start' });
    this.#scheduleRejoinWhileAlone();
  }

  /**
   * Adjusts the timers after the number of active members has changed. A new failure resets the
   * reconnect backoff, and the seeds are contacted more often while the local node is alone.
   */
  handleSizeChange(): void {
    const { table, failures, random } = this.#context;
    if (failures !== this.#failuresSeen) {
      this.#failuresSeen = failures;
      this.#reconnectRound = 0;
      this.#scheduleReconnect();
    }
    const isAlone = table.active.length === 0;
    if (isAlone === this.#wasAlone) return;
    this.#wasAlone = isAlone;
    if (!this.#hasSeeds) return;
    this.#rejoinAttempts = 0;
    if (isAlone) this.#scheduleRejoinWhileAlone();
    else this.#scheduleRejoin(random.next());
  }

  /** Joins through the seeds again, and schedules the next attempt. */
  handleSeedsTimer(): void {
    const isAlone = this.#context.table.active.length === 0;
    this.#context.push({ kind: 'joinSeeds', reason: isAlone ? 'alone' : 'periodic' });
    if (isAlone) this.#scheduleRejoinWhileAlone();
    else this.#scheduleRejoin(this.#jitterFactor());
  }

  handleReconnectTimer(): void {
    const { table, random, clusterSize } = this.#context;
    this.#reconnectRound += 1;
    this.#scheduleReconnect();
    const failedMembers = table.down.filter(isReconnectable);
    if (random.next() >= failedMembers.length / clusterSize) return;
    const member = failedMembers[randomInteger(random, failedMembers.length)];
    if (member !== undefined) this.#context.requestSync(member, 'reconnect');
  }

  /**
   * Sends a member the state that the local node has stored for it, so that the member can refute
   * it. The message goes to the stored address, at most once a second.
   */
  sendYouAre(member: Member, now: number): void {
    if (member.toldMs !== undefined && now - member.toldMs < RATE_LIMIT_MS) return;
    member.toldMs = now;
    const { nodeId, state, epoch, incarnation, address, gossipAddress } = member;
    this.#gossip.send(gossipAddress, { kind: 'youAre', nodeId, state, epoch, incarnation, address, gossipAddress });
  }

  #scheduleReconnect(): void {
    const { settings, timers } = this.#context;
    if (settings.reconnectIntervalMs === 0) return;
    const intervalFraction = 2 ** Math.min(0, this.#reconnectRound - 3);
    timers.set('reconnect', 0, settings.reconnectIntervalMs * intervalFraction * this.#jitterFactor());
  }

  #scheduleRejoinWhileAlone(): void {
    const { settings, timers } = this.#context;
    const delayMs = Math.min(settings.aloneRejoinMs, FIRST_REJOIN_DELAY_MS * 2 ** this.#rejoinAttempts);
    this.#rejoinAttempts += 1;
    timers.set('seeds', 0, delayMs * this.#jitterFactor());
  }

  #scheduleRejoin(share: number): void {
    const { settings, timers } = this.#context;
    if (settings.seedRejoinIntervalMs > 0) timers.set('seeds', 0, settings.seedRejoinIntervalMs * share);
    else timers.cancel('seeds', 0);
  }

  #jitterFactor(): number {
    return 0.75 + this.#context.random.next() / 2;
  }
}

function isReconnectable(member: Member): boolean {
  return member.state === 'failed' && hasAddress(member);
}

const FIRST_REJOIN_DELAY_MS = 1000;
const RATE_LIMIT_MS = 1000;
