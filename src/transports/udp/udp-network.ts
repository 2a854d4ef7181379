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
 * Datagrams on UDP sockets, IPv4 and IPv6. Host names are looked up every 30 s, not for each
 * datagram.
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
 * Connecting a UDP socket sends nothing: the system only looks for a way and chooses the address to
 * send from.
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
 * The default takes a tick even for an IP address, so a datagram that is sent while the process
 * exits would never leave.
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
  #waiting = 0;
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
    if (this.#waiting >= MAX_WAITING) return;
    this.#waiting++;
    void found.then((addresses) => {
      this.#waiting--;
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

  /** Parses each address once: gossip keeps going to the same ones. */
  #target(address: string): Target | undefined {
    if (this.#targets.has(address)) return this.#targets.get(address);
    // Addresses that a peer invents must not fill the memory.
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
/** How many datagrams can wait for first lookups; more are dropped. */
const MAX_WAITING = 64;
const RECEIVE_BUFFER_BYTES = 1024 * 1024;

export interface HostLookupsOptions {
  /**
   * Returns the IP addresses of a name, or rejects if it has none. Default: the system's resolver.
   */
  readonly lookup?: (host: string) => Promise<readonly string[]>;
  /** Monotonic milliseconds. */
  readonly now?: () => number;
}

/**
 * Caches the addresses of host names: an answer for {@link FRESH_MS}, a failure for
 * {@link FAILED_MS}. An old answer is used while a new lookup runs and after it fails, so a DNS
 * outage makes no node unreachable.
 */
export class HostLookups {
  readonly #lookup: (host: string) => Promise<readonly string[]>;
  readonly #now: () => number;
  readonly #found = new Map<string, Entry>();
  /** Kept apart, so that names which a peer makes up push out no answers. */
  readonly #neverFound = new Map<string, Entry>();
  readonly #queue = new LookupQueue();

  constructor(options: HostLookupsOptions = {}) {
    this.#lookup = options.lookup ?? resolveHost;
    this.#now = options.now ?? (() => performance.now());
  }

  /**
   * The addresses of a host, without a promise if they are known; empty if it has none. Never
   * rejects.
   */
  find(host: string): readonly string[] | Promise<readonly string[]> {
    const entry = this.#found.get(host) ?? this.#neverFound.get(host);
    if (entry && this.#now() < entry.goodUntil) return entry.addresses;
    const current = entry ?? { addresses: [], goodUntil: Number.NEGATIVE_INFINITY, pending: undefined };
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
      // The old answer stays. Without one, datagrams to this host are lost.
    }
    entry.goodUntil = this.#now() + (isFound ? FRESH_MS : FAILED_MS);
    entry.pending = undefined;
    return entry.addresses;
  }
}

interface Entry {
  addresses: readonly string[];
  goodUntil: number;
  pending: Promise<readonly string[]> | undefined;
}

const FRESH_MS = 30_000;
/** Shorter, because a name may get its first address right after a failed lookup. */
const FAILED_MS = 10_000;
const MAX_NAMES = 1_024;
const MAX_QUEUED = 1_024;
