import type { Clock, Random, ScheduledTask } from '../../base/interfaces/environment.ts';
import { destinationKey, type NodeDestination } from '../../rpc/client/connection-pool.ts';
import { shuffled } from '../swim/member.ts';
import { isActive, type NodeInfo } from '../swim/node-info.ts';

/** The dependencies and limits of an {@link ExchangeQueue}. */
interface ExchangeQueueOptions {
  readonly clock: Clock;
  readonly random: Random;
  /**
   * Exchanges membership lists with a node. If the node is busy, resolves to the milliseconds after
   * which it may be called again, and otherwise to undefined. Never rejects.
   */
  readonly exchange: (to: NodeDestination) => Promise<number | undefined>;
  /**
   * How many exchanges run at a time. Default 4, so that a few unresponsive nodes do not block the
   * rest.
   */
  readonly maxRunning?: number;
}

/**
 * Queues exchanges of membership lists (anti-entropy), and runs a few at a time in the order of the
 * requests.
 *
 * An exchange is waiting, running, or pausing because the other node was busy. If an exchange is
 * requested while it is running, it runs once more afterwards, because the running exchange may
 * have sent an outdated list. A request for a waiting or pausing exchange changes nothing.
 *
 * A malicious member can invent any number of addresses and names. So only the latest address of
 * each node is queued, and the oldest requests are dropped when the queue is full.
 */
export class ExchangeQueue {
  readonly #options: ExchangeQueueOptions;
  readonly #maxRunning: number;
  readonly #waiting = new Map<string, QueuedExchange>();
  readonly #running = new Map<string, QueuedExchange>();
  readonly #pausing = new Map<string, ScheduledTask>();
  #isClosed = false;

  constructor(options: ExchangeQueueOptions) {
    this.#options = options;
    this.#maxRunning = options.maxRunning ?? MAX_RUNNING;
  }

  /**
   * Requests an exchange with a node. `isVerified` means that the node has responded at this
   * address before. Such an address is queued separately, so that an address from gossip cannot
   * replace it.
   */
  add(to: NodeDestination, isVerified = false): void {
    const queueKey = `${isVerified} ${to.nodeId}`;
    if (!this.#mergeWithActive(to) && this.#waiting.get(queueKey)?.to.address !== to.address)
      this.#enqueue({ to, queueKey, repeats: 0, refusals: 0 });
  }

  /**
   * Spreads a change by requesting exchanges with all other active nodes of a small cluster, or
   * with `ln n + 6` random nodes of a larger cluster. Every node that learns of the change does the
   * same. Each node is then missed with probability `e ^ -(ln n + 6)`, so some node is missed in
   * one case of 400, and learns of the change in its own next exchange. Exchanging with all nodes
   * would take a million connections in a cluster of a thousand.
   */
  addActive(nodes: readonly NodeInfo[]): void {
    const others = nodes.filter(({ isLocal, state }) => !isLocal && isActive(state));
    const fanout = Math.ceil(Math.log(others.length + 1)) + EXTRA_FANOUT;
    const targets = others.length <= fanout ? others : shuffled(others, this.#options.random).slice(0, fanout);
    for (const { nodeId, address } of targets) this.add({ nodeId, address });
  }

  /** Drops the queued exchanges, and starts no new ones. Idempotent. */
  close(): void {
    this.#isClosed = true;
    this.#waiting.clear();
    for (const timer of this.#pausing.values()) timer.cancel();
    this.#pausing.clear();
  }

  /**
   * Merges a request into an exchange with the same destination that is running or pausing. Returns
   * false if there is no such exchange.
   */
  #mergeWithActive(to: NodeDestination): boolean {
    const key = destinationKey(to);
    const running = this.#running.get(key);
    if (running) running.isRequestedAgain = true;
    return running !== undefined || this.#pausing.has(key);
  }

  #enqueue(entry: Omit<QueuedExchange, 'isRequestedAgain'>): void {
    if (this.#isClosed) return;
    this.#waiting.set(entry.queueKey, { ...entry, isRequestedAgain: false });
    const [oldest = ''] = this.#waiting.keys();
    if (this.#waiting.size > MAX_WAITING) this.#waiting.delete(oldest);
    this.#startWaiting();
  }

  /** Queues an exchange again, unless a newer request for the same node is already waiting. */
  #enqueueAgain(entry: Omit<QueuedExchange, 'isRequestedAgain'>): void {
    if (!this.#waiting.has(entry.queueKey)) this.#enqueue(entry);
  }

  #startWaiting(): void {
    for (const [queueKey, entry] of this.#waiting) {
      if (this.#running.size >= this.#maxRunning) return;
      this.#waiting.delete(queueKey);
      if (this.#mergeWithActive(entry.to)) continue;
      const key = destinationKey(entry.to);
      this.#running.set(key, entry);
      void this.#run(key, entry);
    }
  }

  async #run(key: string, entry: QueuedExchange): Promise<void> {
    const { to, repeats, refusals } = entry;
    const pauseMs = await this.#options.exchange(to);
    this.#running.delete(key);
    if (pauseMs !== undefined && refusals < MAX_REFUSALS) this.#pause(key, pauseMs, entry);
    else if (entry.isRequestedAgain && repeats < MAX_REPEATS)
      this.#enqueueAgain({ ...entry, repeats: repeats + 1, refusals: 0 });
    this.#startWaiting();
  }

  #pause(key: string, pauseMs: number, entry: QueuedExchange): void {
    if (this.#isClosed) return;
    const resume = (): void => {
      this.#pausing.delete(key);
      this.#enqueueAgain({ ...entry, refusals: entry.refusals + 1 });
    };
    this.#pausing.set(key, this.#options.clock.schedule(pauseMs, resume, { unref: true }));
  }
}

interface QueuedExchange {
  readonly to: NodeDestination;
  /** The key of this exchange in the map of waiting exchanges. */
  readonly queueKey: string;
  /** How many exchanges with the same node have run directly before this exchange. */
  readonly repeats: number;
  /** How many times in a row the other node has refused the exchange as busy. */
  readonly refusals: number;
  isRequestedAgain: boolean;
}

const MAX_RUNNING = 4;
/**
 * The maximum length of the queue. A full queue of unresponsive nodes takes three minutes to work
 * off. The periodic exchanges make up for requests that are dropped.
 */
const MAX_WAITING = 256;
/** A change is sent to this many nodes in addition to `ln n`, so that a node is rarely missed. */
const EXTRA_FANOUT = 6;
/**
 * The maximum number of consecutive exchanges with one node. Even a list of 10,000 members with the
 * longest tags needs fewer, so a node that needs more would never finish.
 */
const MAX_REPEATS = 100;
/**
 * How often an exchange is retried with a busy node before it is left to the periodic exchanges.
 */
const MAX_REFUSALS = 5;
