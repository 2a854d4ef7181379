import type { Clock, Random, ScheduledTask } from '../../base/interfaces/environment.ts';
import { shuffled } from '../../gossip/swim/member.ts';
import { isActive, type NodeInfo } from '../../gossip/swim/node-info.ts';
import { destinationKey, type NodeDestination } from '../../rpc/client/connection-pool.ts';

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
  readonly #maxRunningExchanges: number;
  readonly #waitingExchanges = new Map<string, QueuedExchange>();
  readonly #runningExchanges = new Map<string, QueuedExchange>();
  readonly #pauseTimers = new Map<string, ScheduledTask>();
  #isClosed = false;

  constructor(options: ExchangeQueueOptions) {
    this.#options = options;
    this.#maxRunningExchanges = options.maxRunning ?? MAX_RUNNING_EXCHANGES;
  }

  /**
   * Requests an exchange with a node. `isVerified` means that the node has responded at this
   * address before. Such an address is queued separately, so that an address from gossip cannot
   * replace it.
   */
  add(to: NodeDestination, isVerified = false): void {
    const queueKey = `${isVerified} ${to.nodeId}`;
    if (!this.#mergeWithActive(to) && this.#waitingExchanges.get(queueKey)?.to.address !== to.address)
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
    const activePeers = nodes.filter(({ isLocal, state }) => !isLocal && isActive(state));
    const fanout = Math.ceil(Math.log(activePeers.length + 1)) + EXTRA_FANOUT;
    const targets =
      activePeers.length <= fanout ? activePeers : shuffled(activePeers, this.#options.random).slice(0, fanout);
    for (const { nodeId, address } of targets) this.add({ nodeId, address });
  }

  /** Drops the queued exchanges, and starts no new ones. Idempotent. */
  close(): void {
    this.#isClosed = true;
    this.#waitingExchanges.clear();
    for (const timer of this.#pauseTimers.values()) timer.cancel();
    this.#pauseTimers.clear();
  }

  /**
   * Merges a request into an exchange with the same destination that is running or pausing. Returns
   * false if there is no such exchange.
   */
  #mergeWithActive(to: NodeDestination): boolean {
    const key = destinationKey(to);
    const runningExchange = this.#runningExchanges.get(key);
    if (runningExchange) runningExchange.isRequestedAgain = true;
    return runningExchange !== undefined || this.#pauseTimers.has(key);
  }

  #enqueue(entry: Omit<QueuedExchange, 'isRequestedAgain'>): void {
    if (this.#isClosed) return;
    this.#waitingExchanges.set(entry.queueKey, { ...entry, isRequestedAgain: false });
    const [oldest = ''] = this.#waitingExchanges.keys();
    if (this.#waitingExchanges.size > MAX_WAITING_EXCHANGES) this.#waitingExchanges.delete(oldest);
    this.#startWaitingExchanges();
  }

  /** Queues an exchange again, unless a newer request for the same node is already waiting. */
  #enqueueAgain(entry: Omit<QueuedExchange, 'isRequestedAgain'>): void {
    if (!this.#waitingExchanges.has(entry.queueKey)) this.#enqueue(entry);
  }

  #startWaitingExchanges(): void {
    for (const [queueKey, entry] of this.#waitingExchanges) {
      if (this.#runningExchanges.size >= this.#maxRunningExchanges) return;
      this.#waitingExchanges.delete(queueKey);
      if (this.#mergeWithActive(entry.to)) continue;
      const key = destinationKey(entry.to);
      this.#runningExchanges.set(key, entry);
      void this.#runExchange(key, entry);
    }
  }

  async #runExchange(key: string, entry: QueuedExchange): Promise<void> {
    const { to, repeats, refusals } = entry;
    const pauseMs = await this.#options.exchange(to);
    this.#runningExchanges.delete(key);
    if (pauseMs !== undefined && refusals < MAX_EXCHANGE_REFUSALS) this.#pauseExchange(key, pauseMs, entry);
    else if (entry.isRequestedAgain && repeats < MAX_EXCHANGE_REPEATS)
      this.#enqueueAgain({ ...entry, repeats: repeats + 1, refusals: 0 });
    this.#startWaitingExchanges();
  }

  #pauseExchange(key: string, pauseMs: number, entry: QueuedExchange): void {
    if (this.#isClosed) return;
    const resume = (): void => {
      this.#pauseTimers.delete(key);
      this.#enqueueAgain({ ...entry, refusals: entry.refusals + 1 });
    };
    this.#pauseTimers.set(key, this.#options.clock.schedule(pauseMs, resume, { unref: true }));
  }
}

interface QueuedExchange {
  readonly to: NodeDestination;
  readonly queueKey: string;
  /** How many exchanges with the same node have run directly before this exchange. */
  readonly repeats: number;
  /** How many times in a row the other node has refused the exchange as busy. */
  readonly refusals: number;
  isRequestedAgain: boolean;
}

const MAX_RUNNING_EXCHANGES = 4;
/**
 * The maximum length of the queue. A full queue of unresponsive nodes takes three minutes to work
 * off. The periodic exchanges make up for requests that are dropped.
 */
const MAX_WAITING_EXCHANGES = 256;
/** A change is sent to this many nodes in addition to `ln n`, so that a node is rarely missed. */
const EXTRA_FANOUT = 6;
/**
 * The maximum number of consecutive exchanges with one node. Even a list of 10,000 members with the
 * longest tags needs fewer, so a node that needs more would never finish.
 */
const MAX_EXCHANGE_REPEATS = 100;
/**
 * How often an exchange is retried with a busy node before it is left to the periodic exchanges.
 */
const MAX_EXCHANGE_REFUSALS = 5;
