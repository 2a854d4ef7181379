import { RpcError } from '../../base/errors/rpc-error.ts';
import type {
  Clock,
  DatagramNetwork,
  DatagramSocket,
  NameResolver,
  Random,
  ServiceRecord,
} from '../../base/interfaces/environment.ts';
import type { PeerCertificate, Transport } from '../../base/interfaces/transport.ts';
import { parseAddress } from '../../base/util/address.ts';
import { withoutUndefined } from '../../base/util/allow-undefined.ts';
import { ANY_NODE, nodeName } from '../../base/util/node-names.ts';
import { expectAddress } from '../checked-options.ts';
import { canonicalAddress, type MemoryConditions, type MemorySocket, MemoryWorld } from './memory-connection.ts';
import { memoryTransport } from './memory-transport.ts';

/**
 * A network inside one process: connections and datagrams with latency, loss, duplicates,
 * reordering, partitions and crashes. Time and randomness come from the options, so with a virtual
 * clock and a seed every run is the same.
 *
 * There is no TLS: PEM options are ignored, and endpoints show the
 * {@link MemoryEndpointOptions.certificate} that they were given.
 */
export interface MemoryNetwork {
  /** A transport for one endpoint. */
  transport(options?: MemoryEndpointOptions): Transport;
  /**
   * Datagram sockets for one endpoint. They share port numbers with its transport, as QUIC and
   * gossip do on UDP.
   */
  datagrams(options?: Pick<MemoryEndpointOptions, 'host'>): DatagramNetwork;
  /**
   * Host names and SRV records, for the seeds of clusters. Connections and datagrams go to hosts,
   * not to names.
   */
  readonly names: MemoryNames;
  /** Changes some of the conditions for everything that is sent from now on. */
  setConditions(conditions: MemoryConditions): void;
  /**
   * Separates the endpoints of `left` from those of `right`, each a host or `host:port`. Datagrams
   * are lost; what is sent on connections waits for {@link heal}, unless the idle timeout ends the
   * connection first. Further calls add partitions.
   */
  partition(left: readonly string[], right: readonly string[]): void;
  /** Ends all partitions. */
  heal(): void;
  /**
   * Ends every socket of an endpoint (a host or `host:port`) as if its process was killed. Its own
   * handlers are not called any more, peers notice it by their idle timeout, and connection
   * attempts get no answer until something listens there again. Programs on the endpoint keep
   * running and can connect again: close their servers, clients and cluster nodes too.
   */
  crash(endpoint: string): void;
  /** Kills and freezes, for `TestNetwork`. @internal */
  readonly hosts: Pick<MemoryWorld, 'kill' | 'freeze' | 'thaw' | 'whenAwake'>;
}

export interface MemoryNetworkOptions extends MemoryConditions {
  readonly clock: Clock;
  readonly random: Random;
}

export interface MemoryEndpointOptions {
  /** The host that outgoing connections come from. Default `127.0.0.1`. */
  readonly host?: string;
  /**
   * The certificate that this endpoint shows; peers accept any. Unless it has `subjectNames`, it is
   * that of any node. Clients always see the server's. A server sees the client's if its
   * `clientAuth` is `request` or `require`, and with `require` it refuses clients without one.
   */
  readonly certificate?: Pick<PeerCertificate, 'commonName'> & Partial<PeerCertificate>;
}

/**
 * Creates a network in memory.
 *
 * @throws RpcError `INVALID_ARGUMENT` for conditions out of range.
 * @example
 * const network = createMemoryNetwork({ clock, random: seededRandom(1), latencyMs: 5 });
 * const listener = await network.transport({ host: 'a' }).listen({ address: 'a:4000', alpn: 'rpcnet/1', onConnection });
 * network.partition(['a'], ['b']);
 */
export function createMemoryNetwork(options: MemoryNetworkOptions): MemoryNetwork {
  const { clock, random, ...conditions } = options;
  const world = new MemoryWorld(clock, random);
  world.setConditions(conditions);
  const names = new MemoryNames();
  return {
    names,
    hosts: world,
    transport: ({ host = DEFAULT_HOST, certificate } = {}) =>
      memoryTransport(world, host, certificate && completeCertificate(certificate)),
    datagrams: ({ host = DEFAULT_HOST } = {}) => ({
      names,
      bind: async (address, onMessage) => {
        const socket = new MemoryDatagramSocket(world, world.chooseAddress(expectAddress(address, 0)), {
          host,
          onMessage,
        });
        world.bind(socket);
        return socket;
      },
    }),
    setConditions: (changed) => world.setConditions(changed),
    partition: (left, right) => world.partition(left, right),
    heal: () => world.heal(),
    crash: (endpoint) => world.crash(endpoint),
  };
}

function completeCertificate(
  certificate: Pick<PeerCertificate, 'commonName'> & Partial<PeerCertificate>,
): PeerCertificate {
  return {
    subjectNames: [`DNS:${certificate.commonName}`, `URI:${nodeName(ANY_NODE)}`],
    fingerprint256: `memory:${certificate.commonName}`,
    raw: new Uint8Array(0),
    ...withoutUndefined(certificate),
    commonName: certificate.commonName,
  };
}

const DEFAULT_HOST = '127.0.0.1';

interface DatagramSocketOptions {
  /** What datagrams come from when the socket is bound to every host. */
  readonly host: string;
  readonly onMessage: (bytes: Uint8Array, from: string) => void;
}

class MemoryDatagramSocket implements DatagramSocket, MemorySocket {
  readonly address: string;
  readonly #world: MemoryWorld;
  readonly #options: DatagramSocketOptions;
  readonly #from: string;
  #isOpen = true;

  constructor(world: MemoryWorld, address: string, options: DatagramSocketOptions) {
    this.#world = world;
    this.#options = options;
    this.address = address;
    this.#from = address.replace(/^(?:0\.0\.0\.0|\[::\])(?=:)/, options.host);
  }

  send(bytes: Uint8Array, address: string): void {
    const target = parseAddress(address);
    if (!this.#isOpen || target === undefined) return;
    const to = canonicalAddress(target);
    if (this.#world.isCut(this.#from, to)) return;
    for (let copies = this.#world.drawCopies(); copies > 0; copies--) {
      const copy = Uint8Array.prototype.slice.call(bytes);
      this.#world.later(this.#world.drawDelayMs(), () => {
        const receiver = this.#world.find(to);
        if (!(receiver instanceof MemoryDatagramSocket) || !receiver.#isOpen || this.#world.isCut(this.#from, to))
          return;
        this.#world.whenAwake(to, () => receiver.#isOpen && receiver.#options.onMessage(copy, this.#from));
      });
    }
  }

  async close(): Promise<void> {
    this.#isOpen = false;
    this.#world.unbind(this);
  }

  vanish(): void {
    this.#isOpen = false;
  }
}

/**
 * The names of a memory network. A host name without addresses stands for itself. Everything can be
 * changed at any time.
 *
 * @example
 * network.names.set('workers', ['a', 'b']);
 * network.names.setService('_rpcnet._tcp.example', [{ host: 'a', port: 4000, priority: 0, weight: 1 }]);
 * network.names.set('workers', []); // no longer has a record
 */
export class MemoryNames implements NameResolver {
  readonly #hosts = new Map<string, readonly string[] | RpcError>();
  readonly #services = new Map<string, readonly ServiceRecord[] | RpcError>();
  /** How many lookups there were. @internal */
  questions = 0;

  /**
   * Sets the hosts that a name stands for (none: it has no record), or the error with which its
   * lookup fails.
   */
  set(host: string, addresses: readonly string[] | RpcError): void {
    this.#hosts.set(host, addresses);
  }

  /** Sets the SRV records of a service name, or the error with which its lookup fails. */
  setService(name: string, records: readonly ServiceRecord[] | RpcError): void {
    this.#services.set(name, records);
  }

  addresses(host: string): Promise<readonly string[]> {
    return this.#answer(host, this.#hosts.get(host) ?? [host]);
  }

  services(name: string): Promise<readonly ServiceRecord[]> {
    return this.#answer(name, this.#services.get(name) ?? []);
  }

  async #answer<T>(name: string, found: readonly T[] | RpcError): Promise<readonly T[]> {
    this.questions++;
    if (found instanceof RpcError) throw found;
    if (found.length === 0)
      throw new RpcError('UNAVAILABLE', `${name} has no record: set one in the network's names`, { notTaken: true });
    return found;
  }
}
