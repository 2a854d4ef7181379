/**
 * # How to write a transport
 *
 * A transport carries bytes between a client and a server. Write one to run RpcNet over something
 * other than QUIC or TLS, and pass it to `Server` and `Client` as the option `transport`.
 *
 * 1. `listen` accepts connections and passes each one to `onConnection`. `connect` opens one.
 * 2. A `Connection` opens lanes and reports the lanes that the other side opens. If it can carry
 *    only one byte stream, set `usefulLanes` to 1: RpcNet then uses a single lane.
 * 3. A `Lane` is a byte stream in both directions. It stays open as long as its connection. `write`
 *    returns false when its buffer is full, and `onDrain` says that it is writable again.
 *
 * Data arrives through handlers, not promises. RpcNet relies on these rules:
 *
 * - The bytes of a lane arrive complete, once and in order, in pieces of any size.
 * - A lane can be written to from inside any callback.
 * - `onClose` is called exactly once, also when this side closes, but never from inside `close`. No
 *   other callback follows `close`.
 * - `connect` fails with `UNAVAILABLE` when nothing responds within `connectTimeoutMs`,
 *   `UNAUTHENTICATED` when either side rejects the other's certificate, `FAILED_PRECONDITION` when
 *   the server does not speak `alpn`, and `CANCELLED` when the signal aborts.
 * - `listen` fails with `ALREADY_EXISTS` when the port is in use.
 *
 * `test/integration/transports/conformance.ts` checks these rules. `src/transports/memory/` is the
 * simplest implementation.
 */
export interface Transport {
  /** `quic`, `tls`, `auto` or `memory`: for messages and logs. */
  readonly name: string;
  listen(options: ListenOptions): Promise<Listener>;
  connect(address: string, options: ConnectOptions, signal?: AbortSignal): Promise<Connection>;
}

/** PEM text: one or more certificates, or a key. */
export type Pem = string | Uint8Array;

/**
 * Whether a server asks clients for a certificate. With `request` they may have none. A certificate
 * must be signed by `ca`.
 */
export type ClientAuth = 'none' | 'request' | 'require';

export interface ListenOptions {
  /** `host:port`. With port 0 the system chooses one. */
  readonly address: string;
  /** The protocol name that both sides must offer. */
  readonly alpn: string;
  /** Certificate chain, leaf first. Required by every transport except `memory`. */
  readonly cert?: Pem;
  readonly key?: Pem;
  /**
   * The authorities that may sign client certificates. Required for `require`, and for `request`
   * unless `cert` is self-signed: then clients that show the same certificate are recognized, and
   * all others count as having none.
   */
  readonly ca?: Pem;
  readonly clientAuth?: ClientAuth;
  /** Connections above this number are refused. Default 10,000. */
  readonly maxConnections?: number;
  /**
   * Connections from one address above this may be dropped before their handshake. Default: no
   * limit.
   */
  readonly maxConnectionsPerAddress?: number;
  /** How much the transport's own buffers may hold for all clients. Default: no limit. */
  readonly maxBufferedBytes?: number;
  /** The transport closes a connection on which nothing arrives for this long. Default 30,000. */
  readonly idleTimeoutMs?: number;
  /**
   * Whether other processes and threads may listen on the same port. Default: only in workers of
   * `node:cluster`.
   */
  readonly reusePort?: boolean;
  /**
   * The port is for this listener alone, also in a worker of `node:cluster`, as with `exclusive` of
   * `node:net`. Overrides `reusePort`.
   */
  readonly exclusive?: boolean;
  /** Called for each connection after its TLS handshake. Sets the handler before it returns. */
  readonly onConnection: (connection: Connection) => void;
}

export interface Listener {
  /** `host:port` with the real port. */
  readonly address: string;
  /**
   * Whether other processes may listen on this port too. A cluster node then warns. Default: with
   * `reusePort`, and in workers of `node:cluster`.
   */
  readonly isShared?: boolean | undefined;
  /**
   * The `fingerprint256` that clients see, if it is not that of `cert`. Join tokens are proved for
   * it.
   */
  readonly fingerprint?: string | undefined;
  /**
   * Replaces the certificate for new connections. Open connections continue. Absent when the
   * transport has no certificates.
   * @throws RpcError `INVALID_ARGUMENT` when the new identity is unusable. The old one then stays
   * in use.
   */
  updateIdentity?(identity: ListenerIdentity): Promise<void>;
  /**
   * Called when the server begins to close. Leaves new connections to others that listen on the
   * same port, or that are about to. Open connections continue. Absent when the system sees to it.
   */
  handOver?(): void;
  /** Stops accepting and closes all connections. Idempotent. Resolves when the port is free. */
  close(): Promise<void>;
}

/** A listener's certificate and the authorities it trusts. */
export interface ListenerIdentity {
  /** Certificate chain, leaf first. */
  readonly cert: Pem;
  readonly key: Pem;
  /** The authorities that may sign client certificates. Default: the previous ones. */
  readonly ca?: Pem;
}

export interface ConnectOptions {
  readonly alpn: string;
  /**
   * The authorities that may sign the server's certificate, or that certificate itself. Default:
   * the system's authorities, and `cert` if it is self-signed.
   */
  readonly ca?: Pem;
  /** This client's certificate, sent when the server asks for one. */
  readonly cert?: Pem;
  readonly key?: Pem;
  /** The DNS name or IP address that the server's certificate must contain. Default `localhost`. */
  readonly serverName?: string;
  /** Default 5,000. */
  readonly connectTimeoutMs?: number;
  readonly idleTimeoutMs?: number;
  /**
   * Addresses of the host that are not to be tried, as `ip:port`. If it has no others, connecting
   * fails.
   */
  readonly excluded?: readonly string[];
  /**
   * For `auto`: the server has refused this client's certificate over QUIC, so only TLS is tried.
   */
  readonly isRefusedOverQuic?: boolean;
  /**
   * Called when bytes can be written before the handshake is complete (TLS 1.3 early data), with
   * the connection that `connect` will most likely resolve with. If it does not, it closes this
   * one. Transports without early data never call it.
   */
  readonly onEarly?: (connection: Connection) => void;
}

export interface Connection {
  readonly peer: Peer;
  /** `quic` or `tls`: for logs and tests. */
  readonly protocol?: string;
  /**
   * True when TLS resumed an earlier session instead of a full handshake, as far as the transport
   * knows.
   */
  readonly isResumed?: boolean;
  /** @deprecated Has no effect. */
  readonly pacesAddresses?: boolean;
  /**
   * How many lanes are worth opening: 1 on TLS, where the socket is the only lane. Default: no
   * limit, because a lost packet blocks only its own lane.
   */
  readonly usefulLanes?: number;
  /**
   * How many bytes are worth writing in one burst, before input is handled. Raise it when large
   * writes are cheaper than small ones. Default 256 KiB.
   */
  readonly usefulBurstBytes?: number;
  /**
   * Opens a lane from this side. The other side sees it when the first byte arrives.
   * @throws RpcError `UNAVAILABLE` when the connection is closed, `RESOURCE_EXHAUSTED` when the
   * peer allows no more.
   */
  openLane(): Lane;
  /**
   * Sends what was written to the lanes now, and not at the end of the tick. Absent when writes are
   * sent at once.
   */
  flush?(): void;
  /**
   * From now on, it does not keep the process alive. Absent when the transport cannot. @internal
   */
  unref?(): void;
  /** Sets the handler. Called once, before control returns to the event loop. */
  setHandler(handler: ConnectionHandler): void;
  /**
   * Closes at once. Bytes just written may be lost. Idempotent. `reason` is sent to the peer and
   * may be cut to 255 bytes.
   */
  close(code: number, reason: string): void;
}

export interface ConnectionHandler {
  /** The peer opened a lane. Sets its handler before it returns. */
  onLane(lane: Lane): void;
  onClose(info: CloseInfo): void;
}

/** How a connection ended. */
export interface CloseInfo {
  /** The code passed to `close`; 0 when the connection was lost. */
  readonly code: number;
  readonly reason: string;
  /** `network` means that the connection was lost: a timeout, a reset, or a peer that died. */
  readonly by: 'local' | 'remote' | 'network';
  /**
   * True when the server rejected this client's certificate: in TLS 1.3 that happens after
   * `connect` has resolved. Waiting calls then fail with `UNAUTHENTICATED` and `reason`.
   */
  readonly isTlsRefusal?: boolean;
}

export interface Lane {
  /** Sets the handler. Called once, before control returns to the event loop. */
  setHandler(handler: LaneHandler): void;
  /**
   * Queues bytes. The lane owns their memory until it calls the lender's `onWritten`, or forever
   * without a lender. Returns false when the lane's buffer is full: these bytes are still sent, and
   * the caller waits for `onDrain` before it writes more. Does nothing after the connection closed.
   */
  write(bytes: Uint8Array, lender?: MemoryLender): boolean;
  /**
   * Stops reading, so that the peer has to wait. The handler still takes what was read before.
   * Absent when the transport cannot.
   */
  pause?(): void;
  /** Reads on. */
  resume?(): void;
}

/**
 * Reuses the memory of bytes that were written. An object and not a function: a new function for
 * each write would be compiled again and again.
 */
export interface MemoryLender {
  /**
   * The lane no longer needs the memory of one write. Not called when the connection closes first,
   * or when the lane passes the memory on.
   */
  onWritten(): void;
}

export interface LaneHandler {
  /** The receiver owns the bytes: they stay valid. */
  onData(bytes: Uint8Array): void;
  /**
   * The same for bytes that the lane overwrites after the call: copy what you keep. If absent,
   * lanes copy them and call `onData`.
   */
  onBorrowedData?(bytes: Uint8Array): void;
  /** @deprecated Transports need not call it. */
  onHeldBack?(): void;
  /** The lane is writable again after `write` returned false. */
  onDrain(): void;
  /**
   * The peer ended or reset this lane and not the connection. That is a failure: lanes live as long
   * as their connection.
   */
  onEnd(reason: string): void;
}

/** The other side of a connection. */
export interface Peer {
  /**
   * `host:port` as this side sees it. Do not authorize by it: a QUIC client may have moved since it
   * proved this address.
   */
  readonly address: string;
  /** Present when the peer sent a certificate and it was verified. */
  readonly certificate?: PeerCertificate;
}

/** A verified certificate of a peer. */
export interface PeerCertificate {
  /** The subject's common name, or an empty string. */
  readonly commonName: string;
  /**
   * Subject alternative names as in the certificate, for example `DNS:localhost`,
   * `IP Address:127.0.0.1`, `URI:spiffe://…`.
   */
  readonly subjectNames: readonly string[];
  /**
   * SHA-256 of the certificate, as colon-separated upper-case hex. Not for a deny list: the holder
   * can change the signature, and so this too.
   */
  readonly fingerprint256: string;
  /** DER bytes. */
  readonly raw: Uint8Array;
  /** True if it is its own authority. */
  readonly isSelfSigned?: boolean;
}
