/** Resolves the names of a cluster's seeds. Asks again each time: nothing is cached. */
export interface NameResolver {
  /**
   * Returns the IP addresses of a host name (A and AAAA records). An IP address is returned as it
   * is.
   * @throws RpcError `UNAVAILABLE` when the name has no address or the lookup timed out; the
   * message says which, and what to check.
   */
  addresses(host: string): Promise<readonly string[]>;
  /**
   * Returns the SRV records of a service name such as `_rpcnet._tcp.example.org`, in any order.
   * @throws RpcError as {@link addresses}.
   */
  services(name: string): Promise<readonly ServiceRecord[]>;
}

/** One SRV record (RFC 2782). */
export interface ServiceRecord {
  /** A host name or an IP address. */
  readonly host: string;
  readonly port: number;
  /** Targets with the lowest number are tried first, the others only when those fail. */
  readonly priority: number;
  /** Among targets of the same priority: how often this one is tried first, in proportion. */
  readonly weight: number;
}

/** An unreliable, unordered datagram socket: for gossip. */
export interface DatagramSocket {
  /** `host:port` with the real port. */
  readonly address: string;
  /**
   * Sends one datagram, which may get lost. Ignores invalid addresses. The bytes can be reused when
   * this returns.
   */
  send(bytes: Uint8Array, address: string): void;
  /** Idempotent. No message arrives after it. */
  close(): Promise<void>;
}

export interface DatagramNetwork {
  /**
   * Binds `host:port` (port 0: chosen by the system). @throws RpcError `ALREADY_EXISTS` when the
   * port is in use.
   */
  bind(address: string, onMessage: (bytes: Uint8Array, from: string) => void): Promise<DatagramSocket>;
  /** Resolves host names. Default: names are used as they are, and there are no SRV records. */
  readonly names?: NameResolver;
  /**
   * Returns the IP address of this machine that another one sees, by its own IP address; undefined
   * when it cannot be reached. Sends nothing.
   */
  readonly hostSeenFrom?: (ip: string) => Promise<string | undefined>;
  /** The name of this machine. */
  readonly hostName?: string;
}

/** The only source of time. Real in `base/system/`, virtual in `testing/`. */
export interface Clock {
  /** Monotonic milliseconds, with fractions; for durations and deadlines. */
  now(): number;
  /**
   * Milliseconds since 1970. Jumps when the machine's clock is set, so it is only for people to
   * read and for a node's epoch.
   */
  wallNow(): number;
  /**
   * Runs `task` once after `delayMs`, never earlier. The timer keeps the process alive unless
   * `unref` is set.
   */
  schedule(delayMs: number, task: () => void, options?: { readonly unref?: boolean }): ScheduledTask;
  /** Runs `task` once the input that has already arrived was handled (`setImmediate`). */
  afterInput(task: () => void): void;
}

/** A timer. */
export interface ScheduledTask {
  /** Stops the timer. Does nothing when it has run or was cancelled. */
  cancel(): void;
}

/** Searchable values of a log line. Never secrets. */
export type LogFields = Readonly<Record<string, string | number | boolean | undefined>>;

/**
 * Receives log lines. The default logger writes warnings and errors to standard error; `RPCNET_LOG`
 * sets the level.
 *
 * If a logger throws, the line goes to the default logger instead.
 */
export interface Logger {
  /**
   * The least important level that is written. With `debug`, there is a line for every call. Read
   * when a server or client is made.
   */
  readonly level?: string;
  debug(message: string, fields?: LogFields): void;
  info(message: string, fields?: LogFields): void;
  warn(message: string, fields?: LogFields): void;
  error(message: string, fields?: LogFields): void;
}

/** The only source of randomness. Real in `base/system/`, seeded in `testing/`. */
export interface Random {
  /** Returns a number from 0 (included) to 1 (excluded). */
  next(): number;
}

/** Returns an integer from 0 to `bound` - 1. */
export function randomInteger(random: Random, bound: number): number {
  return Math.floor(random.next() * bound);
}
