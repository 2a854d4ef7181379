import { expectInteger, expectText } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type {
  Connection,
  ConnectOptions,
  Listener,
  ListenOptions,
  Peer,
  PeerCertificate,
  Transport,
} from '../../base/interfaces/transport.ts';
import { formatAddress } from '../../base/util/address.ts';
import { Deferred, waitFor } from '../../base/util/wait.ts';
import {
  DEFAULT_CONNECT_TIMEOUT_MS,
  DEFAULT_IDLE_TIMEOUT_MS,
  DEFAULT_MAX_CONNECTIONS,
  expectAddress,
} from '../checked-options.ts';
import { canonicalAddress, MemoryConnection, type MemorySocket, type MemoryWorld } from './memory-connection.ts';

/** The transport of one endpoint of a memory network. */
export function memoryTransport(world: MemoryWorld, host: string, certificate: PeerCertificate | undefined): Transport {
  return {
    name: 'memory',
    listen: async (options) => {
      expectText('alpn', options.alpn);
      expectInteger('maxConnections', options.maxConnections ?? DEFAULT_MAX_CONNECTIONS, 1);
      const address = world.chooseAddress(expectAddress(options.address, 0));
      const listener = new MemoryListener(world, { address, options, certificate });
      world.bind(listener);
      return listener;
    },
    connect: async (address, options, signal) => {
      expectText('alpn', options.alpn);
      const to = canonicalAddress(expectAddress(address, 1));
      return dial(world, { from: formatAddress(host, world.nextPort()), to, options, certificate }, signal);
    },
  };
}

/** One attempt to connect, as the listener sees it. */
interface Caller {
  readonly from: string;
  readonly to: string;
  readonly options: ConnectOptions;
  readonly certificate: PeerCertificate | undefined;
}

async function dial(world: MemoryWorld, caller: Caller, signal: AbortSignal | undefined): Promise<Connection> {
  const { from, to, options } = caller;
  const { connectTimeoutMs = DEFAULT_CONNECT_TIMEOUT_MS } = options;
  const answered = new Deferred<MemoryConnection>();
  let hasGivenUp = false;
  const arrive = (resendMs = FIRST_RESEND_MS): void => {
    if (hasGivenUp) return;
    if (world.isFrozen(to)) return world.whenAwake(to, () => arrive(resendMs));
    const listener = world.find(to);
    // A crashed host does not even refuse.
    const isLost = world.isCut(from, to) || (!(listener instanceof MemoryListener) && world.hasCrashed(to));
    if (isLost) return void world.clock.schedule(resendMs, () => arrive(resendMs * 2), { unref: true });
    const answer = listener instanceof MemoryListener ? listener.accept(caller) : nothingListens(to);
    world.later(world.drawDelayMs(), () => {
      if (world.isCut(from, to)) return;
      if (answer instanceof RpcError) answered.reject(answer);
      else answered.resolve(answer);
    });
  };
  if (!signal?.aborted) world.later(world.drawDelayMs(), arrive);
  const kill = (): void => {
    hasGivenUp = true;
  };
  const attempt: MemorySocket = { address: from, kill, vanish: () => undefined };
  world.ends.add(attempt);
  let outcome: Awaited<ReturnType<typeof waitFor>>;
  try {
    outcome = await waitFor(answered.promise, { clock: world.clock, ms: connectTimeoutMs, signal });
  } finally {
    if (world.isFrozen(from)) await new Promise<void>((resolve) => world.whenAwake(from, resolve));
    world.ends.delete(attempt);
  }
  if (outcome === 'done') return answered.promise;
  hasGivenUp = true;
  answered.promise.then(
    (late) => late.close(0, 'the client gave up connecting'),
    () => undefined,
  );
  if (outcome === 'aborted') throw new RpcError('CANCELLED', `Connecting to ${to} was aborted`, { notTaken: true });
  throw new RpcError('UNAVAILABLE', `Nothing answered at ${to} within ${connectTimeoutMs} ms`, { notTaken: true });
}

/**
 * TCP and QUIC send their first packet again after this time, which doubles: RFC 6298, 2.1 and RFC
 * 9002, 6.2.2.
 */
const FIRST_RESEND_MS = 1_000;

function nothingListens(address: string): RpcError {
  return new RpcError('UNAVAILABLE', `Nothing listens at ${address} in the memory network`, { notTaken: true });
}

interface MemoryListenerOptions {
  readonly address: string;
  readonly options: ListenOptions;
  readonly certificate: PeerCertificate | undefined;
}

class MemoryListener implements Listener, MemorySocket {
  readonly address: string;
  readonly fingerprint: string | undefined;
  readonly isShared = false;
  readonly #world: MemoryWorld;
  readonly #options: MemoryListenerOptions;
  readonly #connections = new Set<MemoryConnection>();

  constructor(world: MemoryWorld, options: MemoryListenerOptions) {
    this.#world = world;
    this.#options = options;
    this.address = options.address;
    this.fingerprint = options.certificate?.fingerprint256;
  }

  handOver(): void {
    this.#world.unbind(this);
  }

  async close(): Promise<void> {
    this.handOver();
    for (const connection of this.#connections) connection.close(0, 'the server closed');
  }

  vanish(): void {
    // Their addresses differ from the listener's when it is bound to every host.
    for (const connection of this.#connections) connection.vanish();
  }

  /** Returns the client's end of a new connection, or why it is refused. */
  accept({ from, to, options: wanted, certificate: shown }: Caller): MemoryConnection | RpcError {
    const { options, certificate } = this.#options;
    const { alpn, clientAuth = 'none', maxConnections = DEFAULT_MAX_CONNECTIONS } = options;
    if (wanted.alpn !== alpn) {
      const hint = `it offers ${alpn}); check the port and the version there`;
      return new RpcError('FAILED_PRECONDITION', `${to} does not speak ${wanted.alpn} (${hint}`);
    }
    if (clientAuth === 'require' && shown === undefined)
      return new RpcError(
        'UNAUTHENTICATED',
        `${to} wants a client certificate; give one to transport({ certificate })`,
      );
    if (this.#connections.size >= maxConnections) {
      const reason = `The server ${to} has reached its limit of ${maxConnections} connections`;
      return new RpcError('UNAVAILABLE', reason, { notTaken: true });
    }
    const idleTimeoutMs = Math.min(
      options.idleTimeoutMs ?? DEFAULT_IDLE_TIMEOUT_MS,
      wanted.idleTimeoutMs ?? DEFAULT_IDLE_TIMEOUT_MS,
    );
    const client = new MemoryConnection(this.#world, { address: from, peer: peerOf(to, certificate), idleTimeoutMs });
    const server = new MemoryConnection(this.#world, {
      address: to,
      peer: peerOf(from, clientAuth === 'none' ? undefined : shown),
      idleTimeoutMs,
      other: client,
      onEnded: (ended) => this.#connections.delete(ended),
    });
    this.#connections.add(server);
    options.onConnection(server);
    return client;
  }
}

function peerOf(address: string, certificate: PeerCertificate | undefined): Peer {
  return certificate === undefined ? { address } : { address, certificate };
}
