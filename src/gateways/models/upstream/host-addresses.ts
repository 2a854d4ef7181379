import dns, { type LookupAddress, type LookupOptions } from 'node:dns';
import type { LookupFunction } from 'node:net';
import type { Clock } from '../../../base/interfaces/environment.ts';
import { waitFor } from '../../../base/util/wait.ts';

/**
 * Looks up a model server's host name for each connection, and uses the previous addresses while
 * DNS is slow or fails ("serve stale", RFC 8767). While DNS answers in time, a server that has
 * moved is followed at once.
 *
 * Node.js runs only two lookups at a time, so the lookups of a name that gets no answer could hold
 * up all other names. Therefore a server has at most one lookup running.
 */
export class HostAddresses {
  /** How often an overdue answer has shown that the addresses in use were outdated. */
  lateMoveCount = 0;
  readonly #clock: Clock;
  /**
   * The latest answer. An error replaces addresses only if it says that the name does not exist.
   */
  #answer: LookupAddress[] | Error | undefined;
  /** Resolves when the running and the queued lookups have ended. */
  #queue: Promise<unknown> = Promise.resolve();
  #isOverdue = false;
  #staleUseCount = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** The option `lookup` of a socket. */
  readonly lookup: LookupFunction = (host, options, done) => {
    void this.#find(host, options).then((answer) => {
      if (!Array.isArray(answer)) done(answer, '');
      else if (options.all) done(null, answer);
      else done(null, answer[0]?.address ?? '', answer[0]?.family);
    });
  };

  async #find(host: string, options: LookupOptions): Promise<LookupAddress[] | Error> {
    const addresses = this.#isOverdue ? undefined : await this.#askInTime(host, options);
    if (addresses !== undefined) return addresses;
    if (!Array.isArray(this.#answer)) await this.#queue;
    return Array.isArray(this.#answer) ? rotate(this.#answer, this.#staleUseCount++) : (this.#answer as Error);
  }

  async #askInTime(host: string, options: LookupOptions): Promise<LookupAddress[] | undefined> {
    const result = this.#queue.then(() => (this.#isOverdue ? undefined : this.#askSystem(host, options)));
    this.#queue = result;
    if ((await waitFor(result, { clock: this.#clock, ms: OVERDUE_MS })) === 'done') return result;
    this.#isOverdue = true;
    void this.#queue.then(() => (this.#isOverdue = false));
    return undefined;
  }

  #hasMovedTo(addresses: readonly LookupAddress[]): boolean {
    const current = new Set(addresses.map(({ address }) => address));
    return Array.isArray(this.#answer) && !this.#answer.some(({ address }) => current.has(address));
  }

  #askSystem(host: string, options: LookupOptions): Promise<LookupAddress[] | undefined> {
    return new Promise((resolve) =>
      dns.lookup(host, { ...options, all: true }, (error, addresses) => {
        if (!error && this.#isOverdue && this.#hasMovedTo(addresses)) this.lateMoveCount++;
        // If the name no longer exists, its former address may belong to another program.
        if (!error || error.code === 'ENOTFOUND' || !Array.isArray(this.#answer)) this.#answer = error ?? addresses;
        resolve(error ? undefined : addresses);
      }),
    );
  }
}

/**
 * Spreads connections as round-robin DNS would, among the addresses of the preferred IP version.
 */
function rotate(addresses: LookupAddress[], count: number): LookupAddress[] {
  const preferred = addresses.filter(({ family }) => family === addresses[0]?.family);
  return [...new Set([...preferred.slice(count % preferred.length), ...addresses])];
}

/**
 * The longest that a connection waits for DNS if addresses are known. A cached answer is far
 * quicker.
 */
const OVERDUE_MS = 100;
