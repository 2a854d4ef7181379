// A database on virtual time, which each process reaches through a connection of its own.
import type { Clock } from '../../../src/base/interfaces/environment.ts';
import type { StateStore } from '../../../src/cluster.ts';

interface Link {
  readonly host: string;
  /** The clock of the process, which holds its tasks during a pause and drops them after a kill. */
  readonly clock: Clock;
  /** The requests and replies that wait behind a cut, in order. */
  readonly stalled: (() => void)[];
  /** For each request without a reply, the function that fails it. */
  readonly open: Set<() => void>;
}

export class Database {
  /** The swaps that the database has refused. */
  conflicts = 0;
  readonly #store: StateStore;
  readonly #clock: Clock;
  readonly #links: Link[] = [];
  readonly #cutHosts = new Set<string>();

  constructor(store: StateStore, clock: Clock) {
    this.#store = store;
    this.#clock = clock;
  }

  /** Opens a connection like one of TCP: behind a cut, its requests and replies wait. */
  connect(host: string, clock: Clock): StateStore {
    const link: Link = { host, clock, stalled: [], open: new Set() };
    this.#links.push(link);
    return {
      read: (key) => this.#send(link, () => this.#store.read(key)),
      swap: (key, expected, next) => this.#send(link, () => this.#swap(key, expected, next)),
    };
  }

  cutOff(hosts: readonly string[]): void {
    for (const host of hosts) this.#cutHosts.add(host);
  }

  /** Ends all cuts. What has waited behind them arrives late, or fails if the connections reset. */
  heal({ resets }: { readonly resets: boolean }): void {
    for (const link of this.#links) {
      if (resets && this.#cutHosts.has(link.host)) {
        for (const fail of link.open) link.clock.schedule(0, fail);
        link.open.clear();
      }
      for (const arrive of link.stalled.splice(0)) arrive();
    }
    this.#cutHosts.clear();
  }

  /** Loses the requests that a crashed machine has on their way. Those of a killed process arrive. */
  dropRequestsOf(host: string): void {
    for (const link of this.#links) if (link.host === host) link.open.clear();
  }

  async #swap(key: string, expected: string | undefined, next: string | undefined): Promise<boolean> {
    const isSwapped = await this.#store.swap(key, expected, next);
    if (!isSwapped && expected !== undefined) this.conflicts++;
    return isSwapped;
  }

  #send<Reply>(link: Link, command: () => Promise<Reply>): Promise<Reply> {
    return new Promise((resolve, reject) => {
      const fail = (): void => reject(new Error('Connection is closed'));
      link.open.add(fail);
      this.#travel(link, () => {
        if (!link.open.has(fail)) return;
        const reply = command();
        this.#travel(link, () => {
          if (link.open.delete(fail)) link.clock.schedule(0, () => resolve(reply));
        });
      });
    });
  }

  #travel(link: Link, arrive: () => void): void {
    this.#clock.schedule(LATENCY_MS, () => {
      if (this.#cutHosts.has(link.host)) link.stalled.push(arrive);
      else arrive();
    });
  }
}

const LATENCY_MS = 2;
