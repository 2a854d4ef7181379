import dns, { type LookupAddress, type LookupOptions } from 'node:dns';
import type { LookupFunction, Socket } from 'node:net';
import type { Clock } from '../../../base/interfaces/environment.ts';
import { waitFor } from '../../../base/util/wait.ts';

/**
 * Looks up a model server's host name for each connection, and uses the previous addresses while
 * DNS is slow or fails ("serve stale", RFC 8767). While DNS answers in time, a server that has
 * moved is followed at once. A previous address is used only while health checks can connect to it,
 * because another program may get the address of a server that has stopped.
 *
 * Node.js runs only two lookups at a time, so the lookups of a name that gets no answer could hold
 * up all other names. Therefore a server has at most one lookup running.
 */
export class HostAddresses {
  /**
   * Increases when a request that is still connecting may have an outdated address: the server has
   * moved during slow or failing DNS, or neither DNS nor a health check confirms the address.
   */
  outdatedCount = 0;
  readonly #clock: Clock;
  readonly #onStaleUse: StaleUseListener | undefined;
  #isStaleUseReported = false;
  /**
   * The latest answer, without the addresses that were forgotten since. An error replaces addresses
   * only if it says that the name does not exist.
   */
  #answer: LookupAddress[] | Error | undefined;
  /** The addresses of the latest successful lookup, to which requests may still be connecting. */
  #lastAddresses: readonly LookupAddress[] = [];
  /** Resolves when the running and the queued lookups have ended. */
  #queue: Promise<unknown> = Promise.resolve();
  #successfulLookupCount = 0;
  #isOverdue = false;
  #hasLookupFailed = false;
  /** Health checks have a rotation of their own, so that the checks reach every address. */
  readonly #staleUseCounts = { request: 0, check: 0 };

  /** `onStaleUse` is called when connections start and stop using the previous addresses. */
  constructor(clock: Clock, onStaleUse?: StaleUseListener) {
    this.#clock = clock;
    this.#onStaleUse = onStaleUse;
  }

  /** The option `lookup` of a socket. */
  readonly lookup: LookupFunction = (host, options, done) => {
    void this.#find(host, options, 'request').then((answer) => respond(answer, options, done));
  };

  /** Returns the lookup for the connection of one health check. */
  startCheck(): AddressCheck {
    const lookupCountAtStart = this.#successfulLookupCount;
    // Stays undefined for a server that is given by its IP address, whose socket needs no lookup.
    let offered: readonly LookupAddress[] | undefined;
    return {
      lookup: (host, options, done) => {
        offered = [];
        void this.#find(host, options, 'check').then((answer) => {
          if (Array.isArray(answer)) offered = options.all ? answer : answer.slice(0, 1);
          respond(answer, options, done);
        });
      },
      connected: ({ remoteAddress, remotePort, remoteFamily, autoSelectFamilyAttemptedAddresses: attempts = [] }) =>
        this.#forget(
          this.#lastAddresses.filter(
            ({ address, family }) =>
              remoteFamily === (family === 4 ? 'IPv6' : 'IPv4') ||
              (address !== remoteAddress && attempts.includes(`${address}:${remotePort}`)),
          ),
        ),
      failed: ({ code }) => {
        // A lack of file descriptors says nothing about the server.
        if (offered === undefined || code === 'EMFILE' || code === 'ENFILE') return;
        this.#forget(offered);
        // While DNS confirms the address, a sole server that is slow to accept keeps its requests.
        if (this.#successfulLookupCount === lookupCountAtStart) this.outdatedCount++;
      },
    };
  }

  #forget(dead: readonly LookupAddress[]): void {
    if (dead.length === 0 || !Array.isArray(this.#answer)) return;
    const remaining = this.#answer.filter((known) => !hasAddress(dead, known));
    this.#answer = remaining.length > 0 ? remaining : NO_ADDRESS_ERROR;
    if (remaining.length === 0) this.#stopStaleUse('no health check can connect to them');
  }

  async #find(host: string, options: LookupOptions, purpose: 'request' | 'check'): Promise<LookupAddress[] | Error> {
    const addresses = this.#isOverdue ? undefined : await this.#askInTime(host, options);
    if (addresses !== undefined) {
      this.#stopStaleUse('DNS responds in time again');
      return addresses;
    }
    if (Array.isArray(this.#answer)) this.#startStaleUse(this.#answer);
    else await this.#queue;
    return Array.isArray(this.#answer)
      ? rotate(this.#answer, this.#staleUseCounts[purpose]++)
      : (this.#answer as Error);
  }

  #startStaleUse(addresses: readonly LookupAddress[]): void {
    if (this.#isStaleUseReported) return;
    const reason = this.#isOverdue ? `DNS takes over ${OVERDUE_MS} ms` : 'DNS fails';
    const use = { isInUse: true, reason, addresses: addresses.map(({ address }) => address) };
    this.#isStaleUseReported = this.#onStaleUse?.(use) !== false;
  }

  #stopStaleUse(reason: string): void {
    if (!this.#isStaleUseReported) return;
    this.#isStaleUseReported = false;
    this.#onStaleUse?.({ isInUse: false, reason });
  }

  async #askInTime(host: string, options: LookupOptions): Promise<LookupAddress[] | undefined> {
    const result = this.#queue.then(() => (this.#isOverdue ? undefined : this.#askSystem(host, options)));
    this.#queue = result;
    if ((await waitFor(result, { clock: this.#clock, ms: OVERDUE_MS })) === 'done') return result;
    this.#isOverdue = true;
    void this.#queue.then(() => (this.#isOverdue = false));
    return undefined;
  }

  /**
   * A move counts only after slow or failing DNS. Otherwise a name whose answer keeps changing
   * would take the requests from a sole server that is slow to accept.
   */
  #recordAddresses(addresses: readonly LookupAddress[]): void {
    const previous = this.#lastAddresses;
    const hasMoved = previous.length > 0 && !previous.some((known) => hasAddress(addresses, known));
    if (hasMoved && (this.#isOverdue || this.#hasLookupFailed)) this.outdatedCount++;
    this.#lastAddresses = addresses;
    this.#successfulLookupCount++;
  }

  #askSystem(host: string, options: LookupOptions): Promise<LookupAddress[] | undefined> {
    return new Promise((resolve) =>
      dns.lookup(host, { ...options, all: true }, (error, addresses) => {
        if (!error) this.#recordAddresses(addresses);
        this.#hasLookupFailed = Boolean(error);
        // If the name no longer exists, its former address may belong to another program.
        if (!error || error.code === 'ENOTFOUND' || !Array.isArray(this.#answer)) this.#answer = error ?? addresses;
        if (error?.code === 'ENOTFOUND') this.#stopStaleUse('the name does not exist');
        resolve(error ? undefined : addresses);
      }),
    );
  }
}

/** A change in whether a server's previous addresses are used. */
interface StaleUse {
  readonly isInUse: boolean;
  readonly reason: string;
  readonly addresses?: readonly string[];
}

/** Returns false to be told of a start again at the next use. The end is then not reported. */
export type StaleUseListener = (use: StaleUse) => boolean;

/** Reports which addresses the connection of a health check could not reach. */
export interface AddressCheck {
  /** The option `lookup` of the check's socket. */
  readonly lookup: LookupFunction;
  /**
   * Forgets the addresses at which the socket failed before it connected. Also forgets those of the
   * other IP version, because no health check would notice if another program got such an address.
   */
  connected(
    socket: Pick<Socket, 'remoteAddress' | 'remotePort' | 'remoteFamily' | 'autoSelectFamilyAttemptedAddresses'>,
  ): void;
  /** Forgets all addresses that the socket was given, because it could not connect. */
  failed(error: NodeJS.ErrnoException): void;
}

function respond(answer: LookupAddress[] | Error, { all }: LookupOptions, done: Parameters<LookupFunction>[2]): void {
  if (!Array.isArray(answer)) done(answer, '');
  else if (all) done(null, answer);
  else done(null, answer[0]?.address ?? '', answer[0]?.family);
}

function hasAddress(addresses: readonly LookupAddress[], wanted: LookupAddress): boolean {
  return addresses.some(({ address }) => address === wanted.address);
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
/** The answer from the moment when all addresses are forgotten until the next lookup ends. */
const NO_ADDRESS_ERROR = Object.assign(new Error('No address is known'), { code: 'EAI_AGAIN', syscall: 'getaddrinfo' });
