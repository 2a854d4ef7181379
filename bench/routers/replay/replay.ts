// Plays a workload through routers to simulated servers. Time is virtual and stops while a router works,
// so the figures show where requests go, and not how fast the machine is. Processes and sockets stay behind `Routing`.
import { BUSIEST, FIRST_TOKEN_MEAN, HITS_OF_IDEAL, quantile, type Sample, sum } from '../figures.ts';
import { createRandom } from '../text.ts';
import type { Modes } from './scenarios.ts';
import { countTokens, PrefixCache, SimulatedServer } from './simulated-server.ts';
import type { Turn, User, Workload } from './workload.ts';

/** The routers of a replay. Each method resolves when the router has reacted, and only one runs at a time. */
export interface Routing {
  /** Starts the router with this index, or replaces it. A replaced router finishes its responses. */
  start(router: number): Promise<void>;
  /** Returns nothing if the request waits in the router. */
  send(id: number, turn: Turn, router: number): Promise<Arrival | undefined>;
  sendFirstToken(id: number): Promise<void>;
  /** Ends a response. Returns the waiting request that takes its slot, if there is one. */
  end(id: number): Promise<Arrival | undefined>;
  close(): Promise<void>;
}

/** A request has reached the server with this index. */
export interface Arrival {
  readonly id: number;
  readonly server: number;
}

interface Call {
  readonly turn: Turn;
  readonly laterTurns: readonly Turn[];
  readonly sentAt: number;
  readonly idealTokens: number;
  server?: SimulatedServer;
  cachedTokens: number;
  firstTokenMs: number;
  totalMs: number;
}

const COUNTED_AFTER_RESTART = 100;

export class Replay {
  readonly #routing: Routing;
  readonly #modes: Modes;
  readonly #servers: readonly SimulatedServer[];
  readonly #idealCache: PrefixCache;
  /** Users with their remaining turns; the last one is due next. */
  readonly #waiting: User[];
  readonly #halfway: number;
  /** By id. */
  readonly #calls: Call[] = [];
  readonly #random = createRandom(7);

  constructor({ serverCount, server, lastSlowdown, users }: Workload, routing: Routing, modes: Modes) {
    this.#routing = routing;
    this.#modes = modes;
    this.#servers = Array.from(
      { length: serverCount },
      (_, index) => new SimulatedServer(server, index === serverCount - 1 ? lastSlowdown : 1),
    );
    this.#idealCache = new PrefixCache(serverCount * server.cacheTokens);
    this.#waiting = users.toSorted((a, b) => a.startMs - b.startMs).reverse();
    this.#halfway = Math.floor(sum(users.map(({ turns }) => turns.length)) / 2);
  }

  async run(): Promise<Sample['figures']> {
    for (let router = 0; router < this.#modes.routerCount; router++) await this.#routing.start(router);
    for (;;) {
      const server = this.#servers.reduce((first, other) => (other.dueAt < first.dueAt ? other : first));
      const user = this.#waiting.at(-1);
      if (user && user.startMs <= server.dueAt) await this.#send(this.#waiting.pop() as User);
      else if (Number.isFinite(server.dueAt)) await this.#step(server);
      else return this.#toFigures();
    }
  }

  async #send({ startMs: now, turns: [turn, ...laterTurns] }: User): Promise<void> {
    if (!turn) return;
    const id = this.#calls.length;
    if (this.#modes.hasRestart && id === this.#halfway) await this.#routing.start(0);
    const idealTokens = this.#idealCache.use(turn);
    this.#calls.push({ turn, laterTurns, sentAt: now, idealTokens, cachedTokens: 0, firstTokenMs: 0, totalMs: 0 });
    this.#submit(await this.#routing.send(id, turn, Math.floor(this.#random() * this.#modes.routerCount)), now);
  }

  #submit(arrival: Arrival | undefined, now: number): void {
    if (!arrival) return;
    const call = this.#calls[arrival.id] as Call;
    call.server = this.#servers[arrival.server] as SimulatedServer;
    call.server.submit(arrival.id, call.turn, now);
  }

  async #step(server: SimulatedServer): Promise<void> {
    const now = server.dueAt;
    for (const { id, turn, cachedTokens, writtenTokens } of server.endStep()) {
      const call = this.#calls[id] as Call;
      if (writtenTokens === 1) {
        call.cachedTokens = cachedTokens;
        call.firstTokenMs = now - call.sentAt;
        await this.#routing.sendFirstToken(id);
      }
      if (writtenTokens < turn.outputTokens) continue;
      call.totalMs = now - call.sentAt;
      this.#submit(await this.#routing.end(id), now);
      const user = { startMs: now + turn.pauseMs, turns: call.laterTurns };
      this.#waiting.splice(this.#waiting.findLastIndex(({ startMs }) => startMs > user.startMs) + 1, 0, user);
    }
    server.beginStep(now);
  }

  #toFigures(): Sample['figures'] {
    const calls = this.#calls;
    // The first tenth fills the caches.
    const counted = this.#modes.hasRestart
      ? calls.slice(this.#halfway, this.#halfway + COUNTED_AFTER_RESTART)
      : calls.slice(Math.floor(calls.length / 10));
    const tokens = sum(counted.map(({ turn }) => countTokens(turn.prompt)));
    const cached = sum(counted.map(({ cachedTokens }) => cachedTokens));
    const ideal = sum(counted.map(({ idealTokens }) => idealTokens));
    const waits = counted.map(({ firstTokenMs }) => firstTokenMs);
    const loads = this.#servers.map((server) =>
      sum(calls.filter((call) => call.server === server).map(({ totalMs }) => totalMs)),
    );
    return {
      'cache hits, %': (100 * cached) / tokens,
      'ideal, %': (100 * ideal) / tokens,
      [HITS_OF_IDEAL]: cached === ideal ? 1 : cached / ideal,
      [FIRST_TOKEN_MEAN]: sum(waits) / waits.length,
      p50: quantile(waits, 0.5),
      p99: quantile(waits, 0.99),
      'mean response, ms': sum(counted.map(({ totalMs }) => totalMs)) / counted.length,
      [BUSIEST]: (loads.length * Math.max(...loads)) / sum(loads),
    };
  }
}
