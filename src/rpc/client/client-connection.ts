import { RpcError } from '../../base/errors/rpc-error.ts';
import type { ScheduledTask } from '../../base/interfaces/environment.ts';
import type { Connection, ConnectOptions, Transport } from '../../base/interfaces/transport.ts';
import { type BackoffSettings, backoffMs, Deferred } from '../../base/util/wait.ts';
import { ClientCalls, type ClientConnectionEvents } from '../engine/client-calls.ts';
import { CloseCode } from '../engine/close-code.ts';
import type { Runtime } from '../runtime.ts';
import { ALPN } from '../wire/hello.ts';
import type { ClientSettings } from './client-options.ts';

/** The client that a connection belongs to. */
export interface ConnectionOwner {
  /** Whether calls wait for a connection. */
  readonly isWaiting: boolean;
  /** A connection opens: what can go early may go. */
  opening(connection: ClientCalls): void;
  /** There is a connection: what waits may go. */
  connected(connection: ClientCalls): void;
  /** A call has ended, so that one which waits for a slot may go. */
  callEnded(): void;
  /** An attempt came to nothing. */
  attemptFailed(error: RpcError): void;
  /** The state may have changed; `error` is why it became worse. */
  changed(error: RpcError | undefined): void;
}

/** What a connection is made from. */
export interface ConnectionOptions {
  readonly transport: Transport;
  readonly settings: ClientSettings;
  readonly runtime: Runtime;
}

/**
 * Keeps one connection to one address for a client: connects when it is needed, notices its loss,
 * and connects again with backoff while calls wait.
 *
 * A connection that drains (the server said GOAWAY) goes on with the calls it has; new calls get a
 * new connection.
 */
export class ClientConnection {
  readonly address: string;
  readonly #options: ConnectionOptions;
  readonly #owner: ConnectionOwner;
  /** The connection that new calls go to. */
  #current: ClientCalls | undefined;
  /** The connection of the attempt that runs, from the first byte to the server's HELLO. */
  #opening: { readonly calls: ClientCalls; readonly opened: Promise<ClientCalls> } | undefined;
  /** Every connection that is not closed, draining ones included. */
  readonly #connections = new Set<ClientCalls>();
  /** Ends the attempt that runs, if one does. */
  #attempt: AbortController | undefined;
  #retryTimer: ScheduledTask | undefined;
  /** Set from the first attempt until there is a connection. */
  #warning: ScheduledTask | undefined;
  #failures = 0;
  #lastError: RpcError | undefined;
  #lastFailureAt = 0;
  #openedAt = 0;
  #isClosed = false;

  constructor(address: string, options: ConnectionOptions, owner: ConnectionOwner) {
    this.address = address;
    this.#options = options;
    this.#owner = owner;
  }

  get state(): 'idle' | 'connecting' | 'open' {
    if (this.#current?.isUsable) return 'open';
    return this.#attempt || this.#retryTimer ? 'connecting' : 'idle';
  }

  /** The connection for a new call, if there is one right now that is known to work. */
  get usable(): ClientCalls | undefined {
    const current = this.#current;
    return current?.isUsable && !current.isStale ? current : undefined;
  }

  /** Like {@link usable}, but also one that must be asked first whether it still works. */
  get current(): ClientCalls | undefined {
    return this.#current;
  }

  /** How many calls the connection accepts if it turns out to work; 0 once another one is tried. */
  get checkedCapacity(): number {
    return this.#current?.isUsable && !this.#attempt ? (this.#current.connection.hello?.maxCalls ?? 0) : 0;
  }

  /** The connection that is about to open, if there is one. It accepts calls that can go early. */
  get opening(): ClientCalls | undefined {
    return this.#opening?.calls;
  }

  /** Why the last attempt failed, in words; for messages. */
  get lastFailure(): string {
    return this.#lastError?.message ?? 'no connection yet';
  }

  /** Calls in flight. */
  get inFlight(): number {
    let sum = 0;
    for (const connection of this.#connections) sum += connection.inFlight;
    return sum;
  }

  /**
   * Connects with one attempt now, also during a pause, unless an attempt runs. It may take
   * `timeoutFactor` times `connectTimeoutMs`.
   */
  connectNow(timeoutFactor = 1): void {
    if (this.#attempt || this.#isClosed) return;
    this.#cancelRetry();
    this.#warning ??= this.#options.runtime.clock.schedule(WARN_AFTER_MS, () => this.#warn(), { unref: true });
    const attempt = new AbortController();
    this.#attempt = attempt;
    this.#open(attempt.signal, timeoutFactor * this.#options.settings.connectTimeoutMs).then(
      (connection) => this.#attemptSucceeded(connection),
      (error: unknown) => this.#attemptFailed(RpcError.from(error, 'UNAVAILABLE')),
    );
    this.#publish(this.#whyNotUsable());
  }

  /**
   * Once, until there is a connection. Not for calls that fail with the attempt: their caller goes
   * elsewhere, or is told.
   */
  #warn(): void {
    if (this.#owner.isWaiting && this.#options.settings.whenDisconnected === 'wait') {
      const message = 'could not connect yet, still trying: check that the server runs and its address is right';
      this.#options.runtime.logger.warn(message, { address: this.address, reason: this.lastFailure });
    } else {
      this.#warning = undefined;
    }
  }

  #cancelWarning(): void {
    this.#warning?.cancel();
    this.#warning = undefined;
  }

  /** Connects for the calls that wait, after a pause if the last attempts came to nothing. */
  connectSoon(): void {
    if (this.#attempt || this.#retryTimer || this.#isClosed) return;
    if (this.#current?.isUsable) return this.#check(this.#current);
    const { clock, random, logger } = this.#options.runtime;
    const pauseMs =
      this.#failures === 0
        ? 0
        : this.#lastFailureAt + backoffMs(this.#failures, RECONNECT_BACKOFF, random) - clock.now();
    if (pauseMs <= 0) return this.connectNow();
    logger.debug('connecting again after a pause', {
      address: this.address,
      pauseMs: Math.round(pauseMs),
      reason: this.lastFailure,
    });
    this.#retryTimer = clock.schedule(pauseMs, () => {
      this.#retryTimer = undefined;
      if (this.#owner.isWaiting) this.connectNow();
      else this.#publish(this.#lastError);
    });
    this.#publish(this.#whyNotUsable());
  }

  /**
   * Asks a connection that was silent for a while whether it still works, before calls go over it.
   * Connects anew when there is no answer soon.
   */
  #check(connection: ClientCalls): void {
    connection.connection.liveness.ask(() => {
      if (this.#current !== connection) return;
      this.#cancelRetry();
      this.#owner.connected(connection);
    });
    this.#retryTimer = this.#options.runtime.clock.schedule(ANSWER_WITHIN_MS, () => {
      this.#retryTimer = undefined;
      if (this.#owner.isWaiting) this.connectNow();
    });
  }

  #cancelRetry(): void {
    this.#retryTimer?.cancel();
    this.#retryTimer = undefined;
  }

  /** Ends the calls in flight with the error. */
  cancelCalls(error: RpcError): void {
    for (const connection of [...this.#connections]) connection.cancelAll(error);
  }

  /** Ends everything; an attempt that runs fails with the error. */
  close(error: RpcError): void {
    this.#isClosed = true;
    this.#retryTimer?.cancel();
    this.#cancelWarning();
    this.#attempt?.abort(error);
    for (const connection of [...this.#connections]) connection.close('the client was closed');
  }

  /**
   * A full or closing server turns a client away only after the handshake. Then the other addresses
   * of its name are tried.
   */
  async #open(signal: AbortSignal, connectTimeoutMs: number): Promise<ClientCalls> {
    const { clock } = this.#options.runtime;
    const startedAt = clock.now();
    const remainingMs = (): number => Math.max(1, connectTimeoutMs - (clock.now() - startedAt));
    const excluded: string[] = [];
    let connection = await this.#dial(signal, { connectTimeoutMs }, remainingMs);
    const furtherMs = FURTHER_ADDRESS_MS + 2 * (clock.now() - startedAt);
    for (;;) {
      try {
        return await this.#greet(connection, signal, remainingMs);
      } catch (error) {
        const { address } = connection.peer;
        const { code } = RpcError.from(error);
        if (code === 'UNAUTHENTICATED' && this.#canRetryOverTls(connection)) {
          this.#opening = undefined;
          const limits = { connectTimeoutMs: Math.ceil(remainingMs()), isRefusedOverQuic: true };
          return await this.#greet(
            await this.#dial(signal, limits, remainingMs).catch(() => Promise.reject(error)),
            signal,
            remainingMs,
          );
        }
        const isTurnedAway = code === 'RESOURCE_EXHAUSTED' || code === 'UNAVAILABLE';
        if (!isTurnedAway || address === this.address || excluded.includes(address)) throw error;
        excluded.push(address);
        this.#opening = undefined;
        // A silent address must not delay the next attempt at this one for long.
        const limits = { connectTimeoutMs: Math.ceil(Math.min(remainingMs(), furtherMs)), excluded };
        connection = await this.#dial(signal, limits, remainingMs).catch(() => Promise.reject(error));
      }
    }
  }

  /**
   * A server checks the client's certificate after the transport has connected, and QUIC refuses
   * some that TLS accepts.
   */
  #canRetryOverTls({ protocol }: Connection): boolean {
    const { transport, settings } = this.#options;
    return protocol === 'quic' && transport.name === 'auto' && settings.cert !== undefined;
  }

  #dial(
    signal: AbortSignal,
    limits: Pick<ConnectOptions, 'connectTimeoutMs' | 'excluded' | 'isRefusedOverQuic'>,
    remainingMs: () => number,
  ): Promise<Connection> {
    const { transport, settings } = this.#options;
    const { ca, cert, key, serverName, idleTimeoutMs } = settings;
    const tls = {
      ...(ca === undefined ? {} : { ca }),
      ...(cert === undefined ? {} : { cert }),
      ...(key === undefined ? {} : { key }),
    };
    const onEarly = (connection: Connection): void => {
      // Its end is told again when the transport has connected.
      if (this.#opening === undefined) this.#handshake(connection, remainingMs()).catch(() => undefined);
    };
    return transport.connect(
      this.address,
      { ...tls, ...limits, alpn: ALPN, serverName, idleTimeoutMs, onEarly },
      signal,
    );
  }

  async #greet(connection: Connection, signal: AbortSignal, remainingMs: () => number): Promise<ClientCalls> {
    if (signal.aborted) {
      connection.close(CloseCode.NORMAL, 'the client was closed');
      throw RpcError.from(signal.reason, 'CANCELLED');
    }
    if (this.#opening?.calls.connection.transport === connection) return this.#opening.opened;
    this.#giveUpOpening('another connection was faster');
    try {
      return await this.#handshake(connection, remainingMs());
    } catch (error) {
      // It is still open if the server allows no lane for HELLO.
      connection.close(CloseCode.NO_HELLO, 'the handshake failed');
      throw error;
    }
  }

  /** Sends HELLO. The connection is open when the server's HELLO has come back. */
  async #handshake(connection: Connection, helloTimeoutMs: number): Promise<ClientCalls> {
    const opened = new Deferred<ClientCalls>();
    const { settings, runtime } = this.#options;
    // Stays undefined when the connection closed before the handshake began; `onClosed` is called
    // later all the same.
    let calls: ClientCalls | undefined;
    let noteEnd: (() => void) | undefined;
    const events: ClientConnectionEvents = {
      onOpen: () => {
        if (calls === undefined) return;
        noteEnd = runtime.meter.connections.opened(connection);
        runtime.logger.debug('connected', { address: this.address, transport: connection.protocol });
        opened.resolve(calls);
      },
      onCallEnded: () => this.#owner.callEnded(),
      onDraining: (reason) =>
        calls && this.#dropped(calls, new RpcError('UNAVAILABLE', `${this.address} is going away: ${reason}`)),
      onClosed: (error, info) => {
        if (calls === undefined) return;
        noteEnd?.();
        if (noteEnd) runtime.logger.debug('a connection has ended', { address: this.address, reason: info.reason });
        this.#connections.delete(calls);
        this.#dropped(calls);
        opened.reject(error);
      },
    };
    calls = new ClientCalls(connection, events, {
      settings: { ...settings, helloTimeoutMs },
      environment: runtime,
      traffic: runtime.meter.connections,
    });
    if (calls.connection.closed) throw calls.connection.closed;
    this.#connections.add(calls);
    this.#opening = { calls, opened: opened.promise };
    this.#owner.opening(calls);
    return await opened.promise;
  }

  /** Calls that went early are made again on the next connection. */
  #giveUpOpening(reason: string): void {
    this.#opening?.calls.connection.close(CloseCode.NO_HELLO, reason);
    this.#opening = undefined;
  }

  #attemptSucceeded(connection: ClientCalls): void {
    this.#cancelWarning();
    this.#attempt = undefined;
    this.#opening = undefined;
    this.#openedAt = this.#options.runtime.clock.now();
    // An attempt that only led to a server on its way out does not wipe out the failures before it.
    if (!connection.isUsable) this.#noteFailure(new RpcError('UNAVAILABLE', `${this.address} is going away`));
    else {
      this.#failures = 0;
      this.#lastError = undefined;
    }
    // One that did not answer is not needed any more, but the calls on it may still end well.
    this.#current?.retire();
    this.#current = connection;
    this.#publish(this.#lastError);
    this.#owner.connected(connection);
  }

  #attemptFailed(error: RpcError): void {
    this.#giveUpOpening(error.message);
    this.#attempt = undefined;
    this.#noteFailure(error);
    const { meter, logger } = this.#options.runtime;
    meter.connections.ended(error.code);
    logger.debug('connecting failed', { address: this.address, reason: error.message });
    this.#owner.attemptFailed(error);
    if (this.#owner.isWaiting) this.connectSoon();
    this.#publish(error);
  }

  #noteFailure(error: RpcError): void {
    this.#failures++;
    this.#lastError = error;
    this.#lastFailureAt = this.#options.runtime.clock.now();
  }

  /**
   * A connection that drains as soon as it is open counts as a failed attempt: its server is going
   * away, and would be asked over and over.
   */
  #dropped(connection: ClientCalls, drained?: RpcError): void {
    if (this.#current !== connection) return;
    const reason = drained ?? this.#whyNotUsable();
    this.#current = undefined;
    if (drained && this.#options.runtime.clock.now() - this.#openedAt < STABLE_MS) this.#noteFailure(drained);
    if (this.#owner.isWaiting) {
      this.#cancelRetry();
      this.connectSoon();
    }
    this.#publish(reason);
  }

  /** What became of the connection that new calls went to; undefined when there was none. */
  #whyNotUsable(): RpcError | undefined {
    if (!this.#current || this.#current.isUsable) return undefined;
    return this.#current.connection.closed ?? new RpcError('UNAVAILABLE', `${this.address} is going away`);
  }

  #publish(error: RpcError | undefined): void {
    if (!this.#isClosed) this.#owner.changed(error);
  }
}

/** How long a connection may take to answer before the next one is tried. */
const ANSWER_WITHIN_MS = 1_000;

const FURTHER_ADDRESS_MS = 500;

/** Calls that wait longer are worth a word in the log. */
const WARN_AFTER_MS = 2_000;

/** A connection that lasted this long was a good one. */
const STABLE_MS = 1_000;

const RECONNECT_BACKOFF: BackoffSettings = { firstMs: 100, factor: 2, maxMs: 2_000, jitter: 0.2 };
