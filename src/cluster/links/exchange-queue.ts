import type { Clock, Random, ScheduledTask } from '../../base/interfaces/environment.ts';
import { destinationKey, type NodeDestination } from '../../rpc/client/connection-pool.ts';
import { shuffled } from '../swim/member.ts';
import { isActive, type NodeInfo } from '../swim/node-info.ts';

/** What an {@link ExchangeQueue} needs. */
interface ExchangeQueueOptions {
  readonly clock: Clock;
  readonly random: Random;
  /**
   * Exchanges views with a node. Returns the milliseconds after which a busy node may be asked
   * again, else undefined. Never rejects.
   */
  readonly exchange: (to: NodeDestination) => Promise<number | undefined>;
  /** Exchanges at a time. Default 4, so that a few silent nodes do not block the rest. */
  readonly maxRunning?: number;
}

/**
 * Exchanges views with a few nodes at a time, in the order of the requests.
 *
 * A node is waiting for its turn, running, or pausing because it was busy. A request for a running
 * one runs it once more afterwards, because its message was created before; a request for a waiting
 * or pausing one changes nothing.
 *
 * A bad member can make up addresses and names without end. So a node waits only with its latest
 * address, and above a limit the oldest requests are dropped.
 */
export class ExchangeQueue {
  readonly #options: ExchangeQueueOptions;
  readonly #maxRunning: number;
  readonly #waiting = new Map<string, Turn>();
  readonly #running = new Map<string, Turn>();
  readonly #pausing = new Map<string, ScheduledTask>();
  #isClosed = false;

  constructor(options: ExchangeQueueOptions) {
    this.#options = options;
    this.#maxRunning = options.maxRunning ?? MAX_RUNNING;
  }

  /**
   * Requests an exchange with a node. An address that it `hasProved` waits beside its latest one.
   */
  add(to: NodeDestination, hasProved = false): void {
    const place = `${hasProved} ${to.nodeId}`;
    if (!this.#joinUnderWay(to) && this.#waiting.get(place)?.to.address !== to.address)
      this.#enqueue({ to, place, repeats: 0, refusals: 0 });
  }

  /**
   * Requests exchanges with all other active nodes of a small cluster, or with `ln n + 6` random
   * ones of a larger one. When every node that learns something new does the same, a node is missed
   * in one case of 400 (each with probability `e ^ -(ln n + 6)`), and learns of it in its own next
   * exchange. Exchanging with all would cost a thousand nodes a million connections.
   */
  addActive(nodes: readonly NodeInfo[]): void {
    const others = nodes.filter(({ isLocal, state }) => !isLocal && isActive(state));
    const enough = Math.ceil(Math.log(others.length + 1)) + SPARE_EXCHANGES;
    const told = others.length <= enough ? others : shuffled(others, this.#options.random).slice(0, enough);
    for (const { nodeId, address } of told) this.add({ nodeId, address });
  }

  /** Starts no more exchanges. Idempotent. */
  close(): void {
    this.#isClosed = true;
    this.#waiting.clear();
    for (const timer of this.#pausing.values()) timer.cancel();
    this.#pausing.clear();
  }

  /** False if no exchange with this destination is running or pausing. */
  #joinUnderWay(to: NodeDestination): boolean {
    const key = destinationKey(to);
    const running = this.#running.get(key);
    if (running) running.isAskedAgain = true;
    return running !== undefined || this.#pausing.has(key);
  }

  #enqueue(turn: Omit<Turn, 'isAskedAgain'>): void {
    if (this.#isClosed) return;
    this.#waiting.set(turn.place, { ...turn, isAskedAgain: false });
    const [oldest = ''] = this.#waiting.keys();
    if (this.#waiting.size > MAX_WAITING) this.#waiting.delete(oldest);
    this.#startWaiting();
  }

  /** Unless a newer request for the node waits. */
  #enqueueAgain(turn: Omit<Turn, 'isAskedAgain'>): void {
    if (!this.#waiting.has(turn.place)) this.#enqueue(turn);
  }

  #startWaiting(): void {
    for (const [place, turn] of this.#waiting) {
      if (this.#running.size >= this.#maxRunning) return;
      this.#waiting.delete(place);
      if (this.#joinUnderWay(turn.to)) continue;
      const key = destinationKey(turn.to);
      this.#running.set(key, turn);
      void this.#run(key, turn);
    }
  }

  async #run(key: string, turn: Turn): Promise<void> {
    const { to, repeats, refusals } = turn;
    const pauseMs = await this.#options.exchange(to);
    this.#running.delete(key);
    if (pauseMs !== undefined && refusals < MAX_REFUSALS) this.#pause(key, pauseMs, turn);
    else if (turn.isAskedAgain && repeats < MAX_REPEATS)
      this.#enqueueAgain({ ...turn, repeats: repeats + 1, refusals: 0 });
    this.#startWaiting();
  }

  #pause(key: string, pauseMs: number, turn: Turn): void {
    if (this.#isClosed) return;
    const resume = (): void => {
      this.#pausing.delete(key);
      this.#enqueueAgain({ ...turn, refusals: turn.refusals + 1 });
    };
    this.#pausing.set(key, this.#options.clock.schedule(pauseMs, resume, { unref: true }));
  }
}

interface Turn {
  readonly to: NodeDestination;
  /** Its key while it waits. */
  readonly place: string;
  /** Exchanges with this node right before this one. */
  readonly repeats: number;
  /** How often in a row it was busy. */
  readonly refusals: number;
  isAskedAgain: boolean;
}

const MAX_RUNNING = 4;
/**
 * If all are silent, they take three minutes. Regular exchanges make up for those that are dropped.
 */
const MAX_WAITING = 256;
/** Makes it unlikely that a node is missed. */
const SPARE_EXCHANGES = 6;
/**
 * A view of 10,000 members with the longest tags needs fewer. Above it, the other side never ends.
 */
const MAX_REPEATS = 100;
/** After that, the next regular exchange must do. */
const MAX_REFUSALS = 5;
