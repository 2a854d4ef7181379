import { createSocket, type Socket } from 'node:dgram';
import { type LookupOneOptions, lookup } from 'node:dns';
import { once } from 'node:events';
import { isIP } from 'node:net';
import { hostname } from 'node:os';
import { performance } from 'node:perf_hooks';
import { invalidArgument } from '../../base/errors/expect.ts';
import type { DatagramNetwork, DatagramSocket } from '../../base/interfaces/environment.ts';
import { formatAddress, type HostPort, parseAddress } from '../../base/util/address.ts';
import { keepRecent } from '../../base/util/lists.ts';
import { Deferred } from '../../base/util/wait.ts';
import { bindError, formatPeerAddress } from '../checked-options.ts';
import { LookupQueue, resolveHost, systemNames } from '../system-names.ts';

/**
 * Returns a datagram network on real UDP sockets, IPv4 and IPv6. Host names are looked up every 30
 * s, and not for each datagram.
 */
export function udpNetwork(options: HostLookupsOptions = {}): DatagramNetwork {
  const lookups = new HostLookups(options);
  return {
    bind: (address, onMessage) => bindUdp(address, onMessage, lookups),
    names: systemNames(),
    hostSeenFrom,
    hostName: hostname(),
  };
}

/**
 * Returns the local IP address from which datagrams to `ip` would be sent. Connecting a UDP socket
 * sends nothing: the system only finds a route and chooses the source address.
 */
async function hostSeenFrom(ip: string): Promise<string | undefined> {
  const socket = createSocket(isIP(ip) === 6 ? 'udp6' : 'udp4');
  try {
    socket.connect(ANY_PORT, ip);
    await once(socket, 'connect');
    return socket.address().address;
  } catch {
    return undefined;
  } finally {
    socket.close();
  }
}

const ANY_PORT = 9;

async function bindUdp(
  address: string,
  onMessage: (bytes: Uint8Array, from: string) => void,
  lookups: HostLookups,
): Promise<DatagramSocket> {
  const parsed = parseAddress(address);
  if (parsed === undefined)
    throw invalidArgument('address', 'host:port with a port from 0 to 65535 ([host]:port for IPv6)', address);
  const bound = new Deferred<void>();
  const socket = createSocket({ type: parsed.host.includes(':') ? 'udp6' : 'udp4', lookup: lookUpNamesOnly });
  socket.once('error', (error) => {
    socket.close();
    bound.reject(bindError(error, { address, protocol: 'UDP' }));
  });
  socket.bind({ address: parsed.host, port: parsed.port, exclusive: true }, () => bound.resolve());
  await bound.promise;
  return new UdpSocket(socket, onMessage, lookups);
}

/**
 * A lookup function that returns an IP address synchronously. The default function takes a tick
 * even for an IP address, so a datagram that is sent while the process exits would never leave.
 */
function lookUpNamesOnly(
  host: string,
  options: LookupOneOptions,
  done: (error: Error | null, ip: string, family: number) => void,
): void {
  const family = isIP(host);
  if (family === 0) lookup(host, options, done);
  else done(null, host, family);
}

class UdpSocket implements DatagramSocket {
  readonly address: string;
  readonly #socket: Socket;
  readonly #lookups: HostLookups;
  readonly #targets = new Map<string, Target | undefined>();
  /** How many datagrams wait for a lookup. */
  #datagramsAwaitingLookup = 0;
  #closed: Promise<void> | undefined;

  constructor(socket: Socket, onMessage: (bytes: Uint8Array, from: string) => void, lookups: HostLookups) {
    this.#socket = socket;
    this.#lookups = lookups;
    const { address, port } = socket.address();
    this.address = formatAddress(address, port);
    socket.removeAllListeners('error');
    // Datagrams can be lost at any time, so one that the system refuses is not an error.
    socket.on('error', ignore);
    socket.on('message', (bytes, from) => onMessage(bytes, formatPeerAddress(from.address, from.port)));
    raiseReceiveBuffer(socket);
  }

  send(bytes: Uint8Array, address: string): void {
    const target = this.#target(address);
    if (target === undefined || this.#closed !== undefined) return;
    // Copied, because the system may read the bytes after this returns.
    if (target.isName) this.#sendToName(Buffer.from(bytes), target);
    else this.#transmit(Buffer.from(bytes), target);
  }

  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  #sendToName(copy: Buffer, { host, port }: Target): void {
    const found = this.#lookups.find(host);
    const transmit = (addresses: readonly string[]): void => {
      const ip = this.#choose(addresses);
      if (ip !== undefined && this.#closed === undefined) this.#transmit(copy, { host: ip, port });
    };
    if (!(found instanceof Promise)) return transmit(found);
    if (this.#datagramsAwaitingLookup >= MAX_WAITING) return;
    this.#datagramsAwaitingLookup++;
    void found.then((addresses) => {
      this.#datagramsAwaitingLookup--;
      transmit(addresses);
    });
  }

  /** The callback keeps the error of one datagram from becoming an error of the socket. */
  #transmit(bytes: Buffer, { host, port }: HostPort): void {
    this.#socket.send(bytes, port, host, ignore);
  }

  async #close(): Promise<void> {
    const closed = new Deferred<void>();
    this.#socket.removeAllListeners('message');
    this.#socket.close(() => closed.resolve());
    await closed.promise;
  }

  /**
   * Parses an address and caches the result, because gossip keeps sending to the same addresses.
   */
  #target(address: string): Target | undefined {
    if (this.#targets.has(address)) return this.#targets.get(address);
    // Bound the cache, so that a peer cannot fill the memory by inventing addresses.
    if (this.#targets.size >= MAX_CACHED_TARGETS) this.#targets.clear();
    const target = this.#parseTarget(address);
    this.#targets.set(address, target);
    return target;
  }

  #parseTarget(address: string): Target | undefined {
    const parsed = parseAddress(address);
    if (parsed === undefined || parsed.port === 0) return undefined;
    if (isIP(parsed.host) === 0) return { ...parsed, isName: true };
    const host = this.#choose([parsed.host]);
    return host === undefined ? undefined : { host, port: parsed.port, isName: false };
  }

  /**
   * The first address that this socket can reach. A dual-stack socket reaches IPv4 addresses as
   * `::ffff:…`.
   */
  #choose(addresses: readonly string[]): string | undefined {
    const ipv4 = addresses.find((address) => isIP(address) === 4);
    if (!this.address.startsWith('[')) return ipv4;
    return addresses.find((address) => isIP(address) === 6) ?? (ipv4 && `::ffff:${ipv4}`);
  }
}

interface Target extends HostPort {
  readonly isName: boolean;
}

/** Lets a burst of gossip wait in the system's buffer while this process is busy. */
function raiseReceiveBuffer(socket: Socket): void {
  try {
    if (socket.getRecvBufferSize() < RECEIVE_BUFFER_BYTES) socket.setRecvBufferSize(RECEIVE_BUFFER_BYTES);
  } catch {
    // The system may forbid it. The default buffer works too, but loses more datagrams under load.
  }
}

function ignore(): void {
  // A lost datagram is not an error.
}

const MAX_CACHED_TARGETS = 4096;
/**
 * How many datagrams may wait for the first lookup of their host name. Further ones are dropped.
 */
const MAX_WAITING = 64;
const RECEIVE_BUFFER_BYTES = 1024 * 1024;

export interface HostLookupsOptions {
  /**
   * Returns the IP addresses of a name, or rejects if it has none. Default: the system's resolver.
   */
  readonly lookup?: (host: string) => Promise<readonly string[]>;
  /** Returns the current time in monotonic milliseconds. */
  readonly now?: () => number;
}

/**
 * A DNS cache. A successful lookup is cached for {@link FRESH_MS}, and a failure for
 * {@link FAILED_MS}. The previous addresses stay in use while a new lookup runs, and after it has
 * failed, so a DNS outage does not make any node unreachable.
 */
export class HostLookups {
  readonly #lookup: (host: string) => Promise<readonly string[]>;
  readonly #now: () => number;
  readonly #found = new Map<string, Entry>();
  /**
   * The names that have never resolved. They have a cache of their own, so that names that a peer
   * invents cannot evict real entries.
   */
  readonly #neverFound = new Map<string, Entry>();
  readonly #queue = new LookupQueue();

  constructor(options: HostLookupsOptions = {}) {
    this.#lookup = options.lookup ?? resolveHost;
    this.#now = options.now ?? (() => performance.now());
  }

  /**
   * Returns the addresses of a host, or an empty list if it has none. The result is a promise only
   * if no address is known yet and a lookup is pending. That promise never rejects.
   */
  find(host: string): readonly string[] | Promise<readonly string[]> {
    const entry = this.#found.get(host) ?? this.#neverFound.get(host);
    if (entry && this.#now() < entry.expiresAt) return entry.addresses;
    const current = entry ?? { addresses: [], expiresAt: Number.NEGATIVE_INFINITY, pending: undefined };
    if (current.pending === undefined) {
      if (this.#queue.length >= MAX_QUEUED) return current.addresses;
      current.pending = this.#queue.run(() => this.#renew(host, current));
    }
    this.#keep(host, current);
    return current.addresses.length > 0 ? current.addresses : current.pending;
  }

  #keep(host: string, entry: Entry): void {
    this.#neverFound.delete(host);
    keepRecent(entry.addresses.length > 0 ? this.#found : this.#neverFound, {
      key: host,
      value: entry,
      limit: MAX_NAMES,
    });
  }

  async #renew(host: string, entry: Entry): Promise<readonly string[]> {
    let isFound = false;
    try {
      const addresses = await this.#lookup(host);
      isFound = addresses.length > 0;
      if (isFound) {
        entry.addresses = addresses;
        this.#keep(host, entry);
      }
    } catch {
      // Keep the previous addresses. If there are none, datagrams to this host are dropped.
    }
    entry.expiresAt = this.#now() + (isFound ? FRESH_MS : FAILED_MS);
    entry.pending = undefined;
    return entry.addresses;
  }
}

interface Entry {
  addresses: readonly string[];
  expiresAt: number;
  pending: Promise<readonly string[]> | undefined;
}

const FRESH_MS = 30_000;
/**
 * A failure is cached for less time, because a name may get its first address right after a failed
 * lookup.
 */
const FAILED_MS = 10_000;
const MAX_NAMES = 1_024;
const MAX_QUEUED = 1_024;
