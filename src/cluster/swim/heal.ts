import { randomInteger } from '../../base/interfaces/environment.ts';
import type { SwimContext } from './context.ts';
import type { Gossip } from './gossip.ts';
import { hasAddress, type Member } from './member.ts';

/**
 * Brings nodes back together after a partition or a crash. Each way works alone, and all are on by
 * default, with jitter.
 *
 * - Each node contacts a failed member now and then, with probability failed / alive. So the whole
 *   cluster makes about one attempt for each failed node.
 * - It joins the seeds again: often while it is alone, otherwise rarely.
 * - It tells a sender that it believes to be suspect, failed or left, so that the sender can
 *   refute.
 */
export class Heal {
  readonly #context: SwimContext;
  readonly #gossip: Gossip;
  readonly #hasSeeds: boolean;
  #aloneRound = 0;
  #reconnectRound = 0;
  #failuresSeen = 0;
  #wasAlone = true;
  #lastAskMs = Number.NEGATIVE_INFINITY;

  constructor(context: SwimContext, gossip: Gossip, hasSeeds: boolean) {
    this.#context = context;
    this.#gossip = gossip;
    this.#hasSeeds = hasSeeds;
  }

  start(): void {
    this.#scheduleReconnect();
    if (!this.#hasSeeds) return;
    this.#context.push({ kind: 'joinSeeds', reason: 'start' });
    this.#scheduleAlone();
  }

  /** The number of active members has changed. */
  noteSize(): void {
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
    this.#aloneRound = 0;
    if (isAlone) this.#scheduleAlone();
    else this.#scheduleRejoin(random.next());
  }

  /** It is time to join the seeds again. */
  handleSeedsTimer(): void {
    const isAlone = this.#context.table.active.length === 0;
    this.#context.push({ kind: 'joinSeeds', reason: isAlone ? 'alone' : 'periodic' });
    if (isAlone) this.#scheduleAlone();
    else this.#scheduleRejoin(this.#jitter());
  }

  /** It is time to try a failed member again. */
  handleReconnectTimer(): void {
    const { table, random, clusterSize } = this.#context;
    this.#reconnectRound += 1;
    this.#scheduleReconnect();
    const failed = table.down.filter(isReconnectable);
    if (random.next() >= failed.length / clusterSize) return;
    const member = failed[randomInteger(random, failed.length)];
    if (member !== undefined) this.#context.requestSync(member, 'reconnect');
  }

  /** Tells a member how this node sees it, at most once a second, at the address on record. */
  tell(member: Member, now: number): void {
    if (member.toldMs !== undefined && now - member.toldMs < TELL_EVERY_MS) return;
    member.toldMs = now;
    const { nodeId, state, epoch, incarnation, address, gossipAddress } = member;
    this.#gossip.send(gossipAddress, { kind: 'youAre', nodeId, state, epoch, incarnation, address, gossipAddress });
  }

  /**
   * A datagram came from an unknown node, or from a newer life than `known`. Exchanges views to
   * find out more, at most once a second.
   */
  askAbout(known: Member | undefined, now: number): void {
    const { table, random, isFull } = this.#context;
    // A full cluster would refuse the unknown sender.
    if (now - this.#lastAskMs < TELL_EVERY_MS || (known === undefined && isFull)) return;
    this.#lastAskMs = now;
    const member = known ?? table.sampleActive(1, random)[0];
    if (member !== undefined) this.#context.requestSync(member, known === undefined ? 'unknownSender' : 'newLife');
  }

  #scheduleReconnect(): void {
    const { settings, timers } = this.#context;
    if (settings.reconnectIntervalMs === 0) return;
    const share = 2 ** Math.min(0, this.#reconnectRound - 3);
    timers.set('reconnect', 0, settings.reconnectIntervalMs * share * this.#jitter());
  }

  #scheduleAlone(): void {
    const { settings, timers } = this.#context;
    const delayMs = Math.min(settings.aloneRejoinMs, FIRST_ALONE_MS * 2 ** this.#aloneRound);
    this.#aloneRound += 1;
    timers.set('seeds', 0, delayMs * this.#jitter());
  }

  #scheduleRejoin(share: number): void {
    const { settings, timers } = this.#context;
    if (settings.seedRejoinIntervalMs > 0) timers.set('seeds', 0, settings.seedRejoinIntervalMs * share);
    else timers.cancel('seeds', 0);
  }

  /** From 0.75 to 1.25. */
  #jitter(): number {
    return 0.75 + this.#context.random.next() / 2;
  }
}

function isReconnectable(member: Member): boolean {
  return member.state === 'failed' && hasAddress(member);
}

const FIRST_ALONE_MS = 1000;
const TELL_EVERY_MS = 1000;
