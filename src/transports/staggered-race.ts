import { clearTimeout, setImmediate, setTimeout } from 'node:timers';
import { RpcError } from '../base/errors/rpc-error.ts';
import type { Connection } from '../base/interfaces/transport.ts';
import { formatAddress } from '../base/util/address.ts';
import { Deferred, type WaitLimits, waitFor } from '../base/util/wait.ts';
import { expectAddress } from './checked-options.ts';
import { resolveHost } from './system-names.ts';

/** How a transport connects to one of the addresses of a host. */
export interface HostDial<T> {
  /** `host:port`, as the user wrote it. */
  readonly address: string;
  readonly excluded: readonly string[] | undefined;
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
  /** What to check if nothing responds, for the error. */
  readonly hint: string;
  connect(ip: string, port: number, signal: AbortSignal): Promise<T>;
}

/**
 * Connects to a host. If its name has several addresses, each is tried a little after the one
 * before; the first handshake to finish wins (RFC 8305). All get their turn, four at a time: the
 * oldest attempt is aborted for the next one.
 *
 * @throws RpcError `CANCELLED` when the signal aborts, `UNAVAILABLE` when the time is up, otherwise
 * what the attempts failed with.
 */
export async function connectToHost<T extends Connection>(dial: HostDial<T>): Promise<T> {
  const { address, timeoutMs, signal, hint } = dial;
  const { host, port } = expectAddress(address, 1);
  const abort = new AbortController();
  const errors: RpcError[] = [];
  let isResolved = false;
  const race = async (): Promise<T> => {
    const ips = (await resolveHost(host)).filter((ip) => !dial.excluded?.includes(formatAddress(ip, port)));
    isResolved = true;
    abort.signal.throwIfAborted();
    if (ips.length === 0) throw new RpcError('UNAVAILABLE', `${host} has no further address`, { notTaken: true });
    const attempts = ips.map((ip) => (attemptSignal: AbortSignal) => dial.connect(ip, port, attemptSignal));
    const discard = (late: T): void => late.close(0, 'another address answered first');
    // With many addresses, each gets less time, and the last ones half of it all.
    const staggerMs = Math.min(STAGGER_MS, timeoutMs / 2 / ips.length);
    return raceStaggered(attempts, { staggerMs, maxAtOnce: MAX_AT_ONCE, signal: abort.signal, discard, errors });
  };
  const connection = signal?.aborted ? undefined : race();
  const outcome = await waitFor(connection, { clock: TIMERS, ms: timeoutMs, signal });
  if (outcome === 'done' && connection !== undefined) return connection;
  // What TLS said at one address says more than that the time is up.
  const telling = errors.find((error) => error.code !== 'UNAVAILABLE');
  abort.abort();
  // It may have connected in the same moment.
  connection?.then((late) => late.close(0, 'the client gave up connecting'), ignore);
  if (outcome === 'aborted')
    throw new RpcError('CANCELLED', `Connecting to ${address} was aborted`, { notTaken: true });
  const message = isResolved
    ? `Nothing answered at ${address} within ${timeoutMs} ms; ${hint}`
    : `Looking up ${host} took more than ${timeoutMs} ms; check this machine's name servers, or raise connectTimeoutMs`;
  throw telling ?? new RpcError('UNAVAILABLE', message, { notTaken: true });
}

/** The timers of Node.js, for {@link waitFor}. */
export const TIMERS: WaitLimits['clock'] = {
  schedule: (ms, task) => {
    const timer = setTimeout(task, ms);
    return { cancel: () => clearTimeout(timer) };
  },
};

function ignore(): void {
  // The caller already has its error.
}

/** RFC 8305, section 8: the time between two attempts. */
const STAGGER_MS = 250;
const MAX_AT_ONCE = 4;

/** One of several ways to connect. It must end soon after the signal aborts. */
export type Attempt<T> = (signal: AbortSignal) => Promise<T>;

export interface RaceOptions<T> {
  /** The next attempt starts when the last one has taken this long. */
  readonly staggerMs: number;
  /** Above it, the oldest attempt is aborted when the next one starts. Default: no limit. */
  readonly maxAtOnce?: number;
  /** Aborts every attempt; the race then fails with their errors. */
  readonly signal?: AbortSignal | undefined;
  /** Called with the result of an attempt that succeeded after another one. */
  readonly discard: (late: T) => void;
  /** Whether an error ends the race, because no other attempt could do better. Default: never. */
  readonly isFinal?: (error: RpcError) => boolean;
  /**
   * Makes the error of the race from those of the attempts, oldest first. Default: the first that
   * is not `UNAVAILABLE`.
   */
  readonly combine?: (errors: readonly RpcError[]) => RpcError;
  /** Collects the errors of the attempts. */
  readonly errors?: RpcError[];
}

/**
 * Starts attempts one after the other: the next one when the last one has failed or has taken
 * `staggerMs`. The first to succeed wins, and the others are aborted.
 *
 * @throws RpcError what the attempts failed with.
 */
export async function raceStaggered<T>(attempts: readonly Attempt<T>[], options: RaceOptions<T>): Promise<T> {
  return new Race(attempts, options).run();
}

class Race<T> {
  readonly #untried: Attempt<T>[];
  readonly #options: RaceOptions<T>;
  readonly #outcome = new Deferred<T>();
  readonly #errors: RpcError[];
  /** The attempts under way, oldest first. */
  readonly #running = new Set<AbortController>();
  #stagger: NodeJS.Timeout | undefined;
  #isSettled = false;

  constructor(attempts: readonly Attempt<T>[], options: RaceOptions<T>) {
    this.#untried = [...attempts];
    this.#options = options;
    this.#errors = options.errors ?? [];
  }

  async run(): Promise<T> {
    const { signal } = this.#options;
    const onAbort = (): void => {
      this.#untried.length = 0;
      this.#abortAll(signal?.reason);
    };
    signal?.addEventListener('abort', onAbort);
    this.#startNext();
    try {
      return await this.#outcome.promise;
    } finally {
      clearTimeout(this.#stagger);
      signal?.removeEventListener('abort', onAbort);
      this.#abortAll();
    }
  }

  #abortAll(reason?: unknown): void {
    for (const attempt of this.#running) attempt.abort(reason);
  }

  #startNext(): void {
    clearTimeout(this.#stagger);
    const attempt = this.#untried.shift();
    if (attempt === undefined || this.#isSettled) return;
    if (this.#untried.length > 0) this.#stagger = setTimeout(() => this.#startAfterInput(), this.#options.staggerMs);
    const [oldest] = this.#running;
    if (oldest !== undefined && this.#running.size >= (this.#options.maxAtOnce ?? Number.POSITIVE_INFINITY)) {
      this.#running.delete(oldest);
      oldest.abort();
    }
    const abort = new AbortController();
    this.#running.add(abort);
    // The first attempt still starts, and fails with what an abort means.
    if (this.#options.signal?.aborted) abort.abort(this.#options.signal.reason);
    attempt(abort.signal).then(
      (value) => this.#onSuccess(value, abort),
      (error: unknown) => this.#onFailure(error, abort),
    );
  }

  /** After the event loop was blocked, the response may wait behind the timer. */
  #startAfterInput(): void {
    const { length } = this.#untried;
    setImmediate(() => {
      if (this.#untried.length === length) this.#startNext();
    });
  }

  #onSuccess(value: T, attempt: AbortController): void {
    this.#running.delete(attempt);
    if (this.#isSettled) return this.#options.discard(value);
    this.#isSettled = true;
    this.#outcome.resolve(value);
  }

  #onFailure(error: unknown, attempt: AbortController): void {
    this.#running.delete(attempt);
    if (this.#isSettled) return;
    // It was aborted for another.
    if (attempt.signal.aborted && !this.#options.signal?.aborted) return;
    const known = error instanceof RpcError ? error : unknownFailure(error);
    this.#errors.push(known);
    if (this.#options.isFinal?.(known)) return this.#fail(known);
    if (this.#untried.length > 0) this.#startNext();
    else if (this.#running.size === 0) this.#fail((this.#options.combine ?? mostTelling)(this.#errors));
  }

  #fail(error: RpcError): void {
    this.#isSettled = true;
    this.#outcome.reject(error);
  }
}

/** For example an address that the system accepts and the QUIC engine does not. */
function unknownFailure(cause: unknown): RpcError {
  return new RpcError('UNAVAILABLE', `An attempt to connect failed: ${RpcError.from(cause).message}`, {
    notTaken: true,
    cause,
  });
}

function mostTelling(errors: readonly RpcError[]): RpcError {
  return errors.find((error) => error.code !== 'UNAVAILABLE') ?? (errors[0] as RpcError);
}
