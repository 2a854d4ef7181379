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
import { canonicalAddress, type MemoryConditions, MemoryEnvironment, type MemorySocket } from './memory-connection.ts';
import { memoryTransport } from './memory-transport.ts';

/**
 * A simulated network inside one process. It offers connections and datagrams with latency, loss,
 * duplicates, reordering, partitions and crashes. Time and randomness come from the options, so
 * with a virtual clock and a fixed seed, every run is the same.
 *
 * There is no TLS: PEM options are ignored, and each endpoint presents the
 * {@link MemoryEndpointOptions.certificate} that it was given.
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
   * The network's host names and SRV records, which clusters use to find their seeds. Connections
   * and datagrams do not look up these names, and must be addressed to a host.
   */
  readonly names: MemoryNames;
  /** Changes some of the conditions for everything that is sent from now on. */
  setConditions(conditions: MemoryConditions): void;
  /**
   * Separates the endpoints in `left` from those in `right`. Each endpoint is a host or
   * `host:port`. Datagrams between the two sides are lost. Data on connections waits for
   * {@link heal}, unless the idle timeout ends the connection first. Further calls add more
   * partitions.
   */
  partition(left: readonly string[], right: readonly string[]): void;
  /** Ends all partitions. */
  heal(): void;
  /**
   * Ends every socket of an endpoint (a host or `host:port`) as if it had crashed. The endpoint's
   * own handlers are no longer called, its peers notice only through their idle timeout, and
   * connection attempts get no response until something listens there again. Programs on the
   * endpoint keep running and can connect again, so close their servers, clients and cluster nodes
   * too.
   */
  crash(endpoint: string): void;
  /** Lets `TestNetwork` kill and freeze hosts. @internal */
  readonly hosts: Pick<MemoryEnvironment, 'kill' | 'freeze' | 'thaw' | 'whenAwake'>;
}

export interface MemoryNetworkOptions extends MemoryConditions {
  readonly clock: Clock;
  readonly random: Random;
}

export interface MemoryEndpointOptions {
  /** The host that outgoing connections come from. Default `127.0.0.1`. */
  readonly host?: string;
  /**
   * The certificate that this endpoint presents. Peers accept any certificate. Without
   * `subjectNames`, it is valid for any node id. A client always sees the server's certificate. A
   * server sees the client's certificate if its `clientAuth` is `request` or `require`, and with
   * `require` it refuses clients that have none.
   */
  readonly certificate?: Pick<PeerCertificate, 'commonName'> & Partial<PeerCertificate>;
  /** Makes servers see this endpoint's connections as coming from their own process. @internal */
  readonly isInProcess?: true;
}

/**
 * Creates a network in memory. By default, the send buffer of a lane is as large as on QUIC.
 *
 * @throws RpcError `INVALID_ARGUMENT` for conditions out of range.
 * @example
 * const network = createMemoryNetwork({ clock, random: seededRandom(1), latencyMs: 5 });
 * const listener = await network.transport({ host: 'a' }).listen({ address: 'a:4000', alpn: 'rpcnet/1', onConnection });
 * network.partition(['a'], ['b']);
 */
export function createMemoryNetwork(options: MemoryNetworkOptions, laneBufferBytes = 262_144): MemoryNetwork {
  const { clock, random, ...conditions } = options;
  const environment = new MemoryEnvironment(clock, random, laneBufferBytes);
  environment.setConditions(conditions);
  const nameResolver = new MemoryNames();
  return {
    names: nameResolver,
    hosts: environment,
    transport: ({ host = DEFAULT_HOST, certificate, isInProcess } = {}) =>
      memoryTransport(environment, { host, certificate: certificate && completeCertificate(certificate), isInProcess }),
    datagrams: ({ host = DEFAULT_HOST } = {}) => ({
      names: nameResolver,
      bind: async (address, onMessage) => {
        const socket = new MemoryDatagramSocket(environment, environment.chooseAddress(expectAddress(address, 0)), {
          host,
          onMessage,
        });
        environment.bind(socket);
        return socket;
      },
    }),
    setConditions: (changed) => environment.setConditions(changed),
    partition: (left, right) => environment.partition(left, right),
    heal: () => environment.heal(),
    crash: (endpoint) => environment.crash(endpoint),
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
  /** The source host of outgoing datagrams if the socket is bound to `0.0.0.0` or `[::]`. */
  readonly host: string;
  readonly onMessage: (bytes: Uint8Array, from: string) => void;
}

class MemoryDatagramSocket implements DatagramSocket, MemorySocket {
  readonly address: string;
  readonly #environment: MemoryEnvironment;
  readonly #options: DatagramSocketOptions;
  readonly #fromAddress: string;
  #isOpen = true;

  constructor(environment: MemoryEnvironment, address: string, options: DatagramSocketOptions) {
    this.#environment = environment;
    this.#options = options;
    this.address = address;
    this.#fromAddress = address.replace(/^(?:0\.0\.0\.0|\[::\])(?=:)/, options.host);
  }

  send(bytes: Uint8Array, address: string): void {
    const target = parseAddress(address);
    if (!this.#isOpen || target === undefined) return;
    const toAddress = canonicalAddress(target);
    if (this.#environment.isCut(this.#fromAddress, toAddress)) return;
    for (let copiesLeft = this.#environment.drawCopies(); copiesLeft > 0; copiesLeft--) {
      const datagramCopy = Uint8Array.prototype.slice.call(bytes);
      this.#environment.later(this.#environment.drawDelayMs(), () => {
        const receiver = this.#environment.find(toAddress);
        if (
          !(receiver instanceof MemoryDatagramSocket) ||
          !receiver.#isOpen ||
          this.#environment.isCut(this.#fromAddress, toAddress)
        )
          return;
        this.#environment.whenAwake(
          toAddress,
          () => receiver.#isOpen && receiver.#options.onMessage(datagramCopy, this.#fromAddress),
        );
      });
    }
  }

  async close(): Promise<void> {
    this.#isOpen = false;
    this.#environment.unbind(this);
  }

  vanish(): void {
    this.#isOpen = false;
  }
}

/**
 * The simulated DNS of a memory network. A host name that has not been set resolves to itself.
 * Records can be changed at any time.
 *
 * @example
 * network.names.set('workers', ['a', 'b']);
 * network.names.setService('_rpcnet._tcp.example', [{ host: 'a', port: 4000, priority: 0, weight: 1 }]);
 * network.names.set('workers', []); // no longer has a record
 */
export class MemoryNames implements NameResolver {
  readonly #hosts = new Map<string, readonly string[] | RpcError>();
  readonly #services = new Map<string, readonly ServiceRecord[] | RpcError>();
  /** How many lookups have been made. @internal */
  questions = 0;

  /**
   * Sets the hosts that a name resolves to, or the error with which its lookup fails. An empty list
   * means that the name has no record.
   */
  set(host: string, addresses: readonly string[] | RpcError): void {
    this.#hosts.set(host, addresses);
  }

  /** Sets the SRV records of a service name, or the error with which its lookup fails. */
  setService(name: string, records: readonly ServiceRecord[] | RpcError): void {
    this.#services.set(name, records);
  }

  addresses(host: string): Promise<readonly string[]> {
    return this.#respond(host, this.#hosts.get(host) ?? [host]);
  }

  services(name: string): Promise<readonly ServiceRecord[]> {
    return this.#respond(name, this.#services.get(name) ?? []);
  }

  async #respond<T>(name: string, found: readonly T[] | RpcError): Promise<readonly T[]> {
    this.questions++;
    if (found instanceof RpcError) throw found;
    if (found.length === 0)
      throw new RpcError('UNAVAILABLE', `${name} has no record: set one in the network's names`, { notTaken: true });
    return found;
  }
}
