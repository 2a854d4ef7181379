import { X509Certificate } from 'node:crypto';
import { isIP, type OnReadOpts } from 'node:net';
import { performance } from 'node:perf_hooks';
import {
  type ConnectionOptions,
  checkServerIdentity,
  connect,
  createSecureContext,
  type SecureContext,
  type TLSSocket,
} from 'node:tls';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Connection, ConnectOptions } from '../../base/interfaces/transport.ts';
import { formatAddress } from '../../base/util/address.ts';
import { keepRecent } from '../../base/util/lists.ts';
import { Deferred } from '../../base/util/wait.ts';
import { toOpenSslTrust } from '../certs/openssl-trust.ts';
import { certificateOf, toPeerCertificate } from '../certs/peer-certificate.ts';
import { isSelfSigned } from '../certs/self-signed.ts';
import {
  type CheckedConnectOptions,
  type CheckedIdentities,
  checkConnectOptions,
  identityKey,
  type OwnIdentity,
} from '../checked-options.ts';
import { connectToHost } from '../staggered-race.ts';
import type { CheckedServer, KeptTicket, TicketStore } from './ticket-store.ts';
import { TLS_VERSIONS, TlsConnection } from './tls-connection.ts';
import { noCommonProtocol, type TlsTarget, tlsDialError } from './tls-error.ts';
import { TlsInput } from './tls-input.ts';

export interface TlsDialOptions {
  readonly address: string;
  readonly options: ConnectOptions;
  readonly tickets: TicketStore;
  readonly contexts: TlsContexts;
  readonly identities: CheckedIdentities;
  readonly signal?: AbortSignal | undefined;
}

/**
 * Connects to a TLS server.
 *
 * @throws RpcError `UNAVAILABLE` when nothing responds, `UNAUTHENTICATED` when either side rejects
 * the other's certificate, `FAILED_PRECONDITION` when the server does not speak TLS 1.3 or the
 * protocol, `CANCELLED` when the signal aborts, `INVALID_ARGUMENT` for a wrong option or address.
 */
export async function dialTls({
  address,
  options,
  tickets,
  contexts,
  identities,
  signal,
}: TlsDialOptions): Promise<Connection> {
  const checked = checkConnectOptions(options, identities);
  return connectToHost({
    address,
    excluded: options.excluded,
    timeoutMs: checked.connectTimeoutMs,
    signal,
    hint: 'check that the server runs, listens on TLS (TCP) there, and that no firewall drops its packets',
    connect: (ip, port, attemptSignal) =>
      new TlsAttempt({ ip, port, address, options: checked, tickets, contexts }).run(attemptSignal),
  });
}

interface AttemptOptions {
  readonly ip: string;
  readonly port: number;
  /** As the user wrote it. */
  readonly address: string;
  readonly options: CheckedConnectOptions;
  readonly tickets: TicketStore;
  readonly contexts: TlsContexts;
}

/** One attempt to connect to one IP address, until its handshake is complete. */
class TlsAttempt {
  readonly #attempt: AttemptOptions;
  readonly #outcome = new Deferred<TlsConnection>();
  readonly #resolved: string;
  readonly #slot: string;
  /**
   * The ticket that this attempt offers. A server that accepts it does not show its certificate
   * again.
   */
  readonly #offered: KeptTicket | undefined;

  constructor(attempt: AttemptOptions) {
    this.#attempt = attempt;
    const { ip, port, options, tickets } = attempt;
    this.#resolved = formatAddress(ip, port);
    this.#slot = tickets.slot({
      address: this.#resolved,
      serverName: options.serverName,
      alpn: options.alpn,
      identity: options.identity,
    });
    this.#offered = tickets.find(this.#slot);
  }

  async run(signal: AbortSignal): Promise<TlsConnection> {
    const socket = this.#connect();
    const onAbort = (): void => {
      this.#outcome.reject(new RpcError('CANCELLED', 'The attempt was aborted', { notTaken: true }));
    };
    signal.addEventListener('abort', onAbort);
    if (signal.aborted) onAbort();
    try {
      return await this.#outcome.promise;
    } catch (error) {
      socket.on('error', ignore);
      socket.destroy();
      throw error;
    } finally {
      signal.removeEventListener('abort', onAbort);
    }
  }

  #connect(): TLSSocket {
    const { ip, port, options, contexts } = this.#attempt;
    const session = this.#offered?.ticket;
    const input = new TlsInput();
    const settings: ConnectionOptions & { readonly onread: OnReadOpts } = {
      host: ip,
      port,
      ...expectedName(options.serverName),
      // Otherwise NODE_TLS_REJECT_UNAUTHORIZED=0, perhaps set for something else, would turn off
      // all checks.
      rejectUnauthorized: true,
      secureContext: contexts.get(options.identity),
      ALPNProtocols: [options.alpn],
      onread: input.onread,
      ...(session === undefined ? {} : { session }),
    };
    const socket = connect(settings);
    // Node.js converts the whole chain for `checkServerIdentity`, unsigned certificates included,
    // and a long OID in one crashes the process. No option turns that off, so this socket's method
    // returns only the verified leaf.
    socket.getPeerCertificate = socket.getPeerCertificate.bind(socket, false) as TLSSocket['getPeerCertificate'];
    const onFailure = (cause?: Error): void => this.#fail(tlsDialError(cause, this.#target()));
    const onEnd = (): void => onFailure();
    socket.on('error', onFailure);
    socket.on('close', onEnd);
    socket.once('secureConnect', () => {
      socket.off('error', onFailure);
      socket.off('close', onEnd);
      this.#onSecure(socket, input);
    });
    return socket;
  }

  #onSecure(socket: TLSSocket, input: TlsInput): void {
    const { alpn, idleTimeoutMs } = this.#attempt.options;
    if (socket.alpnProtocol !== alpn) return this.#fail(noCommonProtocol(this.#target()));
    const isResumed = socket.isSessionReused();
    const server = isResumed && this.#offered ? this.#offered.server : checkedServerOf(socket);
    socket.on('session', (ticket) => this.#attempt.tickets.keep(this.#slot, { ticket, server }));
    const { certificate } = server;
    const address = this.#resolved;
    const peer = certificate === undefined ? { address } : { address, certificate };
    this.#outcome.resolve(new TlsConnection({ socket, peer, input, isResumed, idleTimeoutMs }));
  }

  #fail(error: RpcError): void {
    // The ticket may be the reason: the next attempt does a full handshake.
    this.#attempt.tickets.drop(this.#slot);
    this.#outcome.reject(error);
  }

  #target(): TlsTarget {
    const { address, options } = this.#attempt;
    const { serverName, alpn, trust } = options;
    return {
      address: this.#resolved === address ? address : `${address} (${this.#resolved})`,
      serverName,
      alpn,
      trust,
    };
  }
}

function checkedServerOf(socket: TLSSocket): CheckedServer {
  const shown = certificateOf(socket);
  return {
    certificate: shown && toPeerCertificate(shown),
    validToMs: Date.parse(shown?.validTo ?? ''),
    checkedAt: performance.now(),
  };
}

/**
 * A client may not send an IP address as the server's name (RFC 6066, 3), but the certificate can
 * contain one. The common name does not count (RFC 9525, 2): without subject names, Node.js would
 * accept it. A self-signed certificate needs no name: it gets here only if it is in `ca`.
 */
function expectedName(serverName: string): ConnectionOptions {
  return {
    ...(isIP(serverName) === 0 ? { servername: serverName } : {}),
    checkServerIdentity: (_host, certificate) => {
      const mismatch = checkServerIdentity(serverName, { ...certificate, subject: NO_SUBJECT });
      return mismatch && !isSelfSigned(new X509Certificate(certificate.raw)) ? mismatch : undefined;
    },
  };
}

function ignore(): void {
  // The attempt has already failed.
}

/** Caches the TLS context of each client identity, because creating one parses certificates. */
export class TlsContexts {
  readonly #contexts = new Map<string, SecureContext>();

  get(identity: OwnIdentity): SecureContext {
    const key = identityKey(identity);
    const context = this.#contexts.get(key) ?? createContext(identity);
    keepRecent(this.#contexts, { key, value: context, limit: MAX_CONTEXTS });
    return context;
  }
}

function createContext(identity: OwnIdentity): SecureContext {
  return createSecureContext({
    ...identity,
    ...(identity.ca && { ca: toOpenSslTrust(identity.ca, identity.cert) }),
    ...TLS_VERSIONS,
    ...FAST_CURVES,
    allowPartialTrustChain: true,
  });
}

/** Before OpenSSL 3.5, the default lets any server choose a key exchange that takes 0.14 s. */
const FAST_CURVES = /^(?:1|3\.[0-4])\./.test(process.versions.openssl) ? { ecdhCurve: 'X25519:P-256:P-384' } : {};
const MAX_CONTEXTS = 64;
const NO_SUBJECT = { C: '', ST: '', L: '', O: '', OU: '', CN: '' };
