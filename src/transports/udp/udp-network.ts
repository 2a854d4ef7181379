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
  const hostLookups = new HostLookups(options);
  return {
    bind: (address, onMessage) => bindUdp(address, onMessage, hostLookups),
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
    socket.connect(ROUTE_PROBE_PORT, ip);
    await once(socket, 'connect');
    return socket.address().address;
  } catch {
    return undefined;
  } finally {
    socket.close();
  }
}

const ROUTE_PROBE_PORT = 9;

async function bindUdp(
  address: string,
  onMessage: (bytes: Uint8Array, from: string) => void,
  lookups: HostLookups,
): Promise<DatagramSocket> {
  const parsedAddress = parseAddress(address);
  if (parsedAddress === undefined)
    throw invalidArgument('address', 'host:port with a port from 0 to 65535 ([host]:port for IPv6)', address);
  const whenBound = new Deferred<void>();
  const socket = createSocket({ type: parsedAddress.host.includes(':') ? 'udp6' : 'udp4', lookup: lookUpNamesOnly });
  socket.once('error', (error) => {
    socket.close();
    whenBound.reject(bindError(error, { address, protocol: 'UDP' }));
  });
  socket.bind({ address: parsedAddress.host, port: parsedAddress.port, exclusive: true }, () => whenBound.resolve());
  await whenBound.promise;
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
  const ipVersion = isIP(host);
  if (ipVersion === 0) lookup(host, options, done);
  else done(null, host, ipVersion);
}

class UdpSocket implements DatagramSocket {
  readonly address: string;
  readonly #socket: Socket;
  readonly #hostLookups: HostLookups;
  readonly #targetCache = new Map<string, Target | undefined>();
  #datagramsAwaitingLookup = 0;
  #closePromise: Promise<void> | undefined;

  constructor(socket: Socket, onMessage: (bytes: Uint8Array, from: string) => void, lookups: HostLookups) {
    this.#socket = socket;
    this.#hostLookups = lookups;
    const { address, port } = socket.address();
    this.address = formatAddress(address, port);
    socket.removeAllListeners('error');
    // Datagrams can be lost at any time, so one that the system refuses is not an error.
    socket.on('error', ignore);
    socket.on('message', (bytes, from) => onMessage(bytes, formatPeerAddress(from.address, from.port)));
    raiseReceiveBuffer(socket);
  }

  send(bytes: Uint8Array, address: string): void {
    const target = this.#targetFor(address);
    if (target === undefined || this.#closePromise !== undefined) return;
    // Copied, because the system may read the bytes after this returns.
    if (target.isName) this.#sendToName(Buffer.from(bytes), target);
    else this.#transmit(Buffer.from(bytes), target);
  }

  close(): Promise<void> {
    this.#closePromise ??= this.#close();
    return this.#closePromise;
  }

  #sendToName(copy: Buffer, { host, port }: Target): void {
    const lookupResult = this.#hostLookups.find(host);
    const transmit = (addresses: readonly string[]): void => {
      const ip = this.#chooseIp(addresses);
      if (ip !== undefined && this.#closePromise === undefined) this.#transmit(copy, { host: ip, port });
    };
    if (!(lookupResult instanceof Promise)) return transmit(lookupResult);
    if (this.#datagramsAwaitingLookup >= MAX_WAITING_DATAGRAMS) return;
    this.#datagramsAwaitingLookup++;
    void lookupResult.then((addresses) => {
      this.#datagramsAwaitingLookup--;
      transmit(addresses);
    });
  }

  /** The callback keeps the error of one datagram from becoming an error of the socket. */
  #transmit(bytes: Buffer, { host, port }: HostPort): void {
    this.#socket.send(bytes, port, host, ignore);
  }

  async #close(): Promise<void> {
    const whenClosed = new Deferred<void>();
    this.#socket.removeAllListeners('message');
    this.#socket.close(() => whenClosed.resolve());
    await whenClosed.promise;
  }

  /**
   * Parses an address and caches the result, because gossip keeps sending to the same addresses.
   */
  #targetFor(address: string): Target | undefined {
    if (this.#targetCache.has(address)) return this.#targetCache.get(address);
    // Bound the cache, so that a peer cannot fill the memory by inventing addresses.
    if (this.#targetCache.size >= MAX_CACHED_TARGETS) this.#targetCache.clear();
    const target = this.#parseTarget(address);
    this.#targetCache.set(address, target);
    return target;
  }

  #parseTarget(address: string): Target | undefined {
    const parsedAddress = parseAddress(address);
    if (parsedAddress === undefined || parsedAddress.port === 0) return undefined;
    if (isIP(parsedAddress.host) === 0) return { ...parsedAddress, isName: true };
    const host = this.#chooseIp([parsedAddress.host]);
    return host === undefined ? undefined : { host, port: parsedAddress.port, isName: false };
  }

  /**
   * The first address that this socket can reach. A dual-stack socket reaches IPv4 addresses as
   * `::ffff:…`.
   */
  #chooseIp(addresses: readonly string[]): string | undefined {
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
const MAX_WAITING_DATAGRAMS = 64;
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
 * A DNS cache. A successful lookup is cached for {@link SUCCESS_TTL_MS}, and a failure for
 * {@link FAILURE_TTL_MS}. The previous addresses stay in use while a new lookup runs, and after it
 * has failed, so a DNS outage does not make any node unreachable.
 */
export class HostLookups {
  readonly #lookup: (host: string) => Promise<readonly string[]>;
  readonly #now: () => number;
  readonly #resolvedHosts = new Map<string, DnsCacheEntry>();
  /**
   * The names that have never resolved. They have a cache of their own, so that names that a peer
   * invents cannot evict real entries.
   */
  readonly #unresolvedHosts = new Map<string, DnsCacheEntry>();
  readonly #lookupQueue = new LookupQueue();

  constructor(options: HostLookupsOptions = {}) {
    this.#lookup = options.lookup ?? resolveHost;
    this.#now = options.now ?? (() => performance.now());
  }

  /**
   * Returns the addresses of a host, or an empty list if it has none. The result is a promise only
   * if no address is known yet and a lookup is pending. That promise never rejects.
   */
  find(host: string): readonly string[] | Promise<readonly string[]> {
    const cachedEntry = this.#resolvedHosts.get(host) ?? this.#unresolvedHosts.get(host);
    if (cachedEntry && this.#now() < cachedEntry.expiresAt) return cachedEntry.addresses;
    const currentEntry = cachedEntry ?? { addresses: [], expiresAt: Number.NEGATIVE_INFINITY, pending: undefined };
    if (currentEntry.pending === undefined) {
      if (this.#lookupQueue.length >= MAX_QUEUED_LOOKUPS) return currentEntry.addresses;
      currentEntry.pending = this.#lookupQueue.run(() => this.#refreshEntry(host, currentEntry));
    }
    this.#storeEntry(host, currentEntry);
    return currentEntry.addresses.length > 0 ? currentEntry.addresses : currentEntry.pending;
  }

  #storeEntry(host: string, entry: DnsCacheEntry): void {
    this.#unresolvedHosts.delete(host);
    keepRecent(entry.addresses.length > 0 ? this.#resolvedHosts : this.#unresolvedHosts, {
      key: host,
      value: entry,
      limit: MAX_CACHED_NAMES,
    });
  }

  async #refreshEntry(host: string, entry: DnsCacheEntry): Promise<readonly string[]> {
    let isFound = false;
    try {
      const addresses = await this.#lookup(host);
      isFound = addresses.length > 0;
      if (isFound) {
        entry.addresses = addresses;
        this.#storeEntry(host, entry);
      }
    } catch {
      // Keep the previous addresses. If there are none, datagrams to this host are dropped.
    }
    entry.expiresAt = this.#now() + (isFound ? SUCCESS_TTL_MS : FAILURE_TTL_MS);
    entry.pending = undefined;
    return entry.addresses;
  }
}

interface DnsCacheEntry {
  addresses: readonly string[];
  expiresAt: number;
  pending: Promise<readonly string[]> | undefined;
}

const SUCCESS_TTL_MS = 30_000;
/**
 * A failure is cached for less time, because a name may get its first address right after a failed
 * lookup.
 */
const FAILURE_TTL_MS = 10_000;
const MAX_CACHED_NAMES = 1_024;
const MAX_QUEUED_LOOKUPS = 1_024;
