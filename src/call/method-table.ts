import { peerError, type RpcError } from '../errors/rpc-error.ts';
import type { AddressUse } from '../util/address-counts.ts';
import type { AnyMethod } from '../wire/method.ts';
import { refusedBecause } from '../wire/payloads.ts';
import { CallLimit } from './call-limit.ts';
import { AnswerSize } from './expected-answers.ts';
import { MemoryBudget } from './memory-budget.ts';
import type { IncomingCall, ServerCall } from './server-call.ts';

/** The limits of a server, for all its connections together. */
export interface ServerLoadOptions {
  /** Calls in flight from one address without a client certificate. Default: no limit of their own. */
  readonly maxAddressCalls?: number;
  /** The part of all connections that one address may have, from 0 to 1. Default 1. */
  readonly addressPart?: number;
  /** How many calls are served at once. More are refused. */
  readonly maxServerCalls: number;
  /** How much memory unfinished requests, unread messages and unsent answers may take. */
  readonly maxBufferedBytes: number;
  /** How long a refused caller should wait. Called for each refusal, so that callers do not all retry at once. */
  readonly retryAfterMs: () => number;
}

/** How busy a server is. All its connections share it. */
export class ServerLoad extends CallLimit {
  /** Why the server is read-only and serves only methods that are marked safe; undefined when it serves all. */
  readOnlyBecause: string | undefined;
  /** Of the cluster that the server has joined last. */
  clusterName: string | undefined;
  /** What all clients together make the server hold. */
  readonly memory: MemoryBudget;
  /** Calls that reached no handler. */
  readonly refusals: Map<RefusalReason, number> = new Map();
  readonly maxAddressCalls: number;
  /** What the requests of abandoned calls keep whose clients have a certificate, also after their connections have closed. */
  #certifiedBytes = 0;
  /** What anonymous calls keep that have ended while their handlers still run. An address counts only up to its limit, so that it cannot get others refused. */
  #abandonedBytes = 0;
  readonly #options: ServerLoadOptions;

  constructor(options: ServerLoadOptions) {
    super(options.maxServerCalls);
    this.#options = options;
    this.maxAddressCalls = options.maxAddressCalls ?? Number.POSITIVE_INFINITY;
    this.memory = new MemoryBudget(options.maxBufferedBytes, options.addressPart);
  }

  /** The error for a call that is refused because the server is full. No handler ran. */
  full(): RpcError {
    const { maxServerCalls } = this.#options;
    return this.#refusal(
      'serverFull',
      `The server has ${this.inFlight} calls in flight, and its limit is ${maxServerCalls} (maxServerCalls)`,
    );
  }

  /** The error for a call that is refused because its address has used its part of the server. */
  addressFull(): RpcError {
    const what = `This address has ${this.maxAddressCalls} calls in flight without a client certificate, which is its part of maxServerCalls (maxConnectionsPerAddress)`;
    return this.#refusal('serverFull', what);
  }

  /** The error for a call that is refused because its service is full. */
  serviceFull(method: string, { inFlight }: CallLimit): RpcError {
    return this.#refusal(
      'serviceFull',
      `The service of ${method} has ${inFlight} calls in flight on this server, and no free place (capacity)`,
    );
  }

  /** The error for a call that is refused because its connection already has `inFlight` calls. */
  connectionFull(inFlight: number): RpcError {
    return this.#refusal('connectionFull', `This connection has ${inFlight} calls in flight, which is the limit (maxCalls)`);
  }

  /** The error for a call that is refused because the server holds `bytes` for its connection already. `notTaken`: no handler ran. */
  memoryFull(bytes: number, notTaken = true): RpcError {
    const what = `The server holds ${Math.round(bytes)} bytes of requests and streams for this connection, which is its share (maxBufferedBytes)`;
    return this.#refusal('memoryFull', what, notTaken);
  }

  /** The error for a message that cannot go on because its address has used its part of the memory. `notTaken`: no handler ran. */
  addressMemoryFull(notTaken: boolean): RpcError {
    const what = `The server holds ${Math.round(this.memory.addressLimitBytes)} bytes for this address without a client certificate, which is its part of maxBufferedBytes (maxConnectionsPerAddress)`;
    return this.#refusal('memoryFull', what, notTaken);
  }

  /** Counts memory of abandoned calls, or with less than 0 gives it back. */
  addAbandoned(address: AddressUse, bytes: number): void {
    const most = this.memory.addressLimitBytes / 2;
    this.#abandonedBytes += Math.min(address.abandonedBytes + bytes, most) - Math.min(address.abandonedBytes, most);
    address.abandonedBytes += bytes;
  }

  /**
   * The error for an anonymous call while abandoned ones keep too much memory. Its address may keep a quarter of the budget, and little once all keep half of it.
   * Once they keep all of it, its calls in flight count too, with `bytes` more. Small calls still pass then, so that strangers cannot lock an address out.
   */
  abandonedRefusal(address: AddressUse, bytes: number, notTaken: boolean): RpcError | undefined {
    const { limitBytes, addressLimitBytes } = this.memory;
    const all = this.#abandonedBytes;
    const own = address.abandonedBytes;
    const inFlight = address.anonymousBytes + Math.min(address.anonymousCalls, address.connections) * CLOSED_CONNECTION_BYTES;
    const fits =
      all > limitBytes
        ? own + inFlight + bytes <= limitBytes / 512
        : own <= (all > limitBytes / 2 ? limitBytes / 128 : addressLimitBytes / 2);
    if (fits) return undefined;
    const what = `Cancelled calls still run and hold ${own} bytes for this address and at least ${Math.max(all, own)} in all, which leaves it no room without a client certificate (maxBufferedBytes): handlers and interceptors should stop when their signal aborts`;
    return this.#refusal('memoryFull', what, notTaken);
  }

  /** Counts the request of an abandoned call of a client with a certificate, or with less than 0 gives it back. */
  addAbandonedRequest(kept: AbandonedRequests, bytes: number): void {
    this.#certifiedBytes += bytes;
    kept.bytes += bytes;
    kept.count += Math.sign(bytes);
  }

  /**
   * The error for a request of `bytes` from a client with a certificate. Once all abandoned requests keep a quarter of the budget, those of one method and connection
   * may keep little. Much smaller requests still pass, until all keep half of the budget.
   */
  certifiedRefusal(method: string, kept: AbandonedRequests, bytes: number): RpcError | undefined {
    const { limitBytes } = this.memory;
    const isMuchSmaller = bytes <= kept.bytes / kept.count / 8;
    if (this.#certifiedBytes <= limitBytes / (isMuchSmaller ? 2 : 4) || kept.bytes <= limitBytes / 128) return undefined;
    const what = `Cancelled calls of ${method} still run and hold ${kept.bytes} bytes for this connection, of ${this.#certifiedBytes} in all, which leaves no room for this request (maxBufferedBytes): handlers and interceptors should stop when their signal aborts`;
    return this.#refusal('memoryFull', what, false);
  }

  /** The error for a call whose handler has answered while the server holds `bytes` for its connection. */
  answerDropped(method: string, bytes: number): RpcError {
    const what = `${method} ran, but its answer was dropped: the server holds ${Math.round(bytes)} bytes for this connection, mostly answers that are unread or above its maxMessageBytes, which is all that it may use (maxBufferedBytes)`;
    return this.#refusal('memoryFull', what, false);
  }

  /** The error for a call that is refused because the server is read-only and the method is not marked safe. */
  readOnly(method: string): RpcError {
    this.noteRefusal('readOnly');
    const retryAfterMs = READ_ONLY_PAUSE * this.#options.retryAfterMs();
    const message = `This server is read-only and ${method} is not marked safe: ${this.readOnlyBecause}`;
    return refusedBecause('readOnly', `${message}. Send it to another server, or try again later`, retryAfterMs);
  }

  /** A call is refused. The errors above are counted when they are made. */
  noteRefusal(reason: RefusalReason): void {
    this.refusals.set(reason, (this.refusals.get(reason) ?? 0) + 1);
  }

  #refusal(reason: RefusalReason, what: string, notTaken = true): RpcError {
    this.noteRefusal(reason);
    const retryAfterMs = this.#options.retryAfterMs();
    return peerError('RESOURCE_EXHAUSTED', `${what}. Retry in ${Math.ceil(retryAfterMs)} ms, or on another server`, {
      notTaken,
      retryAfterMs,
    });
  }
}

/** The requests of one method and connection whose calls have ended while their handlers still run. */
export interface AbandonedRequests {
  bytes: number;
  count: number;
}

/** What a closed connection takes while one of its handlers runs (measured on Node 20). */
export const CLOSED_CONNECTION_BYTES = 32_768;

/** Why a call reached no handler. */
export type RefusalReason =
  | 'serverFull'
  | 'serviceFull'
  | 'connectionFull'
  | 'memoryFull'
  | 'readOnly'
  | 'unknownMethod'
  | 'otherDefinition'
  | 'late'
  | 'metadata';

/** A partition lasts longer than a peak of load, so callers wait longer by this factor. */
const READ_ONLY_PAUSE = 5;

/** A method and its handler. Registering the method again changes the slot in place, so that open connections use the new handler too. */
export interface MethodSlot {
  method: AnyMethod;
  open: (incoming: IncomingCall) => ServerCall;
  /** Served even when the server is full or read-only, because a health check must not fail then. */
  isAlwaysTaken: boolean;
  /** Of its service, if that has one. */
  limit: CallLimit | undefined;
  answerSize: AnswerSize;
}

/** Whether a read-only server serves a method. */
export function isServedReadOnly({ method, isAlwaysTaken }: Pick<MethodSlot, 'method' | 'isAlwaysTaken'>): boolean {
  return isAlwaysTaken || method.safe === true;
}

/** The methods of one server, by name. */
export class MethodTable {
  readonly #slots = new Map<string, MethodSlot>();
  /** Found by name, but not announced. */
  readonly #hidden = new Map<string, MethodSlot>();

  /** Adds a method, or replaces its handler. It is served `always`, or up to the limit of its service. */
  set(method: AnyMethod, open: MethodSlot['open'], upTo?: CallLimit | 'always'): void {
    const slot: MethodSlot = {
      method,
      open,
      isAlwaysTaken: upTo === 'always',
      limit: upTo === 'always' ? undefined : upTo,
      answerSize: new AnswerSize(),
    };
    const known = this.#slots.get(method.name);
    if (known) Object.assign(known, slot);
    else this.#slots.set(method.name, slot);
  }

  /** Adds a method that every server has, so that HELLO need not announce it. */
  hide(method: AnyMethod, open: MethodSlot['open']): void {
    this.#hidden.set(method.name, { method, open, isAlwaysTaken: true, limit: undefined, answerSize: new AnswerSize() });
  }

  find(name: string): MethodSlot | undefined {
    return this.#slots.get(name) ?? this.#hidden.get(name);
  }

  /** The methods that HELLO announces, in the order of registration. */
  slots(): readonly MethodSlot[] {
    return [...this.#slots.values()];
  }
}
