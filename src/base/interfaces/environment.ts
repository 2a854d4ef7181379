/** Resolves the DNS names of a cluster's seeds. Each call makes a new lookup; nothing is cached. */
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
  /** Targets with the lowest number are tried first. The others are tried only if those fail. */
  readonly priority: number;
  /**
   * Among targets of the same priority, the chance of being tried first is proportional to this
   * weight.
   */
  readonly weight: number;
}

/** An unreliable, unordered datagram socket, used for gossip. */
export interface DatagramSocket {
  /**
   * The bound address as `host:port`. If port 0 was requested, this has the port that was assigned.
   */
  readonly address: string;
  /**
   * Sends one datagram, which may get lost. Ignores invalid addresses. The bytes can be reused when
   * this returns.
   */
  send(bytes: Uint8Array, address: string): void;
  /** Closes the socket. Idempotent. No message is delivered afterwards. */
  close(): Promise<void>;
}

/** Creates datagram sockets and resolves names: the network as the gossip protocol sees it. */
export interface DatagramNetwork {
  /**
   * Binds a socket to `host:port`. With port 0, the system chooses a port.
   * @throws RpcError `ALREADY_EXISTS` when the port is in use.
   */
  bind(address: string, onMessage: (bytes: Uint8Array, from: string) => void): Promise<DatagramSocket>;
  /** Resolves host names. Default: names are used as they are, and there are no SRV records. */
  readonly names?: NameResolver;
  /**
   * Returns the local IP address that this machine would use as the source address to reach `ip`,
   * or undefined if there is no route to `ip`. No packet is sent.
   */
  readonly hostSeenFrom?: (ip: string) => Promise<string | undefined>;
  /** The name of this machine. */
  readonly hostName?: string;
}

/**
 * The library's only source of time. `base/system/` implements the real clock, and `testing/` a
 * virtual one.
 */
export interface Clock {
  /** Returns monotonic time in fractional milliseconds. Use it for durations and deadlines. */
  now(): number;
  /**
   * Returns the milliseconds since 1970. The value jumps when the machine's clock is set, so it is
   * used only for timestamps that people read, and for a node's epoch.
   */
  wallNow(): number;
  /**
   * Runs `task` once after `delayMs`, never earlier. The timer keeps the process alive unless
   * `unref` is set.
   */
  schedule(delayMs: number, task: () => void, options?: { readonly unref?: boolean }): ScheduledTask;
  /**
   * Runs `task` after the event loop has handled the I/O that is already pending, as `setImmediate`
   * does.
   */
  afterInput(task: () => void): void;
}

/** A timer. */
export interface ScheduledTask {
  /** Stops the timer. Does nothing when it has run or was cancelled. */
  cancel(): void;
}

/** The structured fields of a log line, for searching. They never contain secrets. */
export type LogFields = Readonly<Record<string, string | number | boolean | undefined>>;

/**
 * Receives log lines. The default logger writes warnings and errors to standard error; `RPCNET_LOG`
 * sets the level.
 *
 * If a logger throws, the line goes to the default logger instead.
 */
export interface Logger {
  /**
   * The least severe level that the logger writes. With `debug`, RpcNet logs a line for every call.
   * This property is read when a server or client is created.
   */
  readonly level?: string;
  /** Logs a detail that helps with debugging, such as a single call. */
  debug(message: string, fields?: LogFields): void;
  /** Logs an event of normal operation. */
  info(message: string, fields?: LogFields): void;
  /** Logs a problem that may need attention. */
  warn(message: string, fields?: LogFields): void;
  /** Logs a failure. */
  error(message: string, fields?: LogFields): void;
}

/**
 * The library's only source of randomness. `base/system/` implements the real source, and
 * `testing/` a seeded one.
 */
export interface Random {
  /** Returns a number from 0 (included) to 1 (excluded). */
  next(): number;
}

/** Returns an integer from 0 to `bound` - 1. */
export function randomInteger(random: Random, bound: number): number {
  return Math.floor(random.next() * bound);
}
