import { peerError, type RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import type { Metadata } from '../wire/metadata.ts';
import type { AnyMethod } from '../wire/method.ts';
import { type RequestHead, refusedBecause } from '../wire/payloads.ts';
import { CallLimit } from './call-limit.ts';
import { MemoryBudget } from './memory-budget.ts';

/**
 * Decides whether a call may start, for all connections of a server. As a {@link CallLimit} it
 * counts the calls against `maxServerCalls`.
 */
export class Admission extends CallLimit {
  /**
   * Why the server is read-only and serves only methods that are marked safe; undefined when it
   * serves all.
   */
  readOnlyBecause: string | undefined;
  /**
   * The name of the cluster that the server joined last. A connection whose client asks for another
   * cluster is closed.
   */
  clusterName: string | undefined;
  /** Whether a method takes calls from cluster clients; undefined while all do. */
  isServing: ((method: AnyMethod) => boolean) | undefined;
  /** Whether `isServing` applies to all clients, because the handlers are not complete yet. */
  isInSetup = false;
  /** Handlers that still run although their calls have ended. */
  abandoned = 0;
  /** How many `abandoned` handlers still hold a slot, and so count in `inFlight`. */
  slotsOfAbandoned = 0;
  /** The calls of `inFlight`, by the names of their methods. */
  readonly byMethod: Map<string, { inFlight: number }> = new Map();
  readonly memory: MemoryBudget;
  /** Calls that reached no handler. */
  readonly refusals: Map<RefusalReason, number> = new Map();
  readonly #options: AdmissionOptions;

  constructor(options: AdmissionOptions) {
    super(options.maxServerCalls, options.clock);
    this.#options = options;
    this.memory = new MemoryBudget(options.maxBufferedBytes, options.clock);
  }

  /** The counted calls that have not ended. */
  get openCalls(): number {
    return this.inFlight - this.slotsOfAbandoned;
  }

  /** Why a call that arrives is refused; undefined when it is not. */
  refusalAtArrival(served: Served, head: RequestHead, peer: object): RpcError | undefined {
    const { method, isAlwaysTaken, limit } = served;
    if (this.#isReadOnlyFor(served)) return this.#readOnly(method.name);
    if (!isAlwaysTaken && this.isFullFor(peer)) return this.#serverFull();
    if (limit?.isFullFor(peer, head.metadata)) return this.#serviceFull(method.name, limit);
    if (this.memory.isOverdrawn) return this.memoryFull(true);
    if (head.remainingMs > 0) return undefined;
    this.noteRefusal('late');
    return peerError('DEADLINE_EXCEEDED', `The deadline of ${method.name} had passed before it began`, {
      notTaken: true,
    });
  }

  /**
   * Refuses a cluster client's call to a method that is `NOT_SERVING`. Until gossip brings that
   * news, the client treats the worker as full.
   */
  refusalOfHealth({ method }: Served): RpcError | undefined {
    if (this.isServing?.(method) !== false) return undefined;
    return this.#refusal('notServing', `This worker is not ready for ${method.name}: its health is NOT_SERVING`);
  }

  /**
   * Why a call that has waited is refused now: the server may have become read-only or full since
   * the call arrived.
   */
  refusalAtStart(call: Applicant): RpcError | undefined {
    return this.#isReadOnlyFor(call) ? this.#readOnly(call.method.name) : this.refusalOfSlot(call);
  }

  /** Why there is no slot for the call, at the server or in its service. */
  refusalOfSlot({ isCounted, isAlwaysTaken, limit, peer, metadata, method }: Applicant): RpcError | undefined {
    if (isCounted) return undefined;
    if (this.isFull && !isAlwaysTaken) return this.#serverFull();
    return limit?.isFullFor(peer, metadata) ? this.#serviceFull(method.name, limit) : undefined;
  }

  /** Gives the call its slots. Idempotent. */
  count(call: Applicant): void {
    if (call.isCounted) return;
    call.isCounted = true;
    this.inFlight++;
    const ofMethod = this.byMethod.get(call.method.name);
    if (ofMethod) ofMethod.inFlight++;
    else this.byMethod.set(call.method.name, { inFlight: 1 });
    if (!call.limit) return;
    call.limit.inFlight++;
    if (call.method.kind !== 'unary') call.limit.streams++;
  }

  /** Frees the slot of `maxServerCalls` that a counted call has. */
  release({ method }: Served): void {
    const ofMethod = this.byMethod.get(method.name);
    if (ofMethod) ofMethod.inFlight--;
    this.callEnded();
  }

  /** The error for a call that is refused because its connection already has `inFlight` calls. */
  connectionFull(inFlight: number): RpcError {
    return this.#refusal(
      'connectionFull',
      `This connection has ${inFlight} calls in flight, which is the limit (maxCalls)`,
    );
  }

  /**
   * The error for a call that would add to memory that is overdrawn. `notTaken`: no handler ran.
   */
  memoryFull(notTaken: boolean): RpcError {
    const { bytes, limitBytes } = this.memory;
    const what = `The server holds ${Math.round(bytes)} bytes for its clients, over twice its limit of ${limitBytes} (maxBufferedBytes)`;
    return this.#refusal('memoryFull', what, notTaken);
  }

  /** The error for a call whose response cannot wait to be read. */
  outputFull(method: string): RpcError {
    const what = `${method} ran, but its response was dropped: ${this.memory.outputBytes} bytes of responses are unread (maxBufferedBytes)`;
    return this.#refusal('memoryFull', what, false);
  }

  /** Counts a refusal whose error was made elsewhere. */
  noteRefusal(reason: RefusalReason): void {
    this.refusals.set(reason, (this.refusals.get(reason) ?? 0) + 1);
  }

  #isReadOnlyFor({ method, isAlwaysTaken }: Served): boolean {
    return this.readOnlyBecause !== undefined && !isAlwaysTaken && method.safe !== true;
  }

  #serverFull(): RpcError {
    const what = `The server has ${this.inFlight} calls in flight, and its limit is ${this.#options.maxServerCalls} (maxServerCalls)`;
    return this.#refusal('serverFull', what);
  }

  #serviceFull(method: string, { inFlight }: CallLimit): RpcError {
    return this.#refusal(
      'serviceFull',
      `The service of ${method} has ${inFlight} calls in flight on this server, and no free place (capacity)`,
    );
  }

  #readOnly(method: string): RpcError {
    this.noteRefusal('readOnly');
    const retryAfterMs = READ_ONLY_PAUSE * this.#options.retryAfterMs();
    const message = `This server is read-only and ${method} is not marked safe: ${this.readOnlyBecause}`;
    return refusedBecause('readOnly', `${message}. Send it to another server, or try again later`, retryAfterMs);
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

/** The limits of a server, for all its connections together. */
export interface AdmissionOptions {
  /** How many calls are served at once. More are refused. */
  readonly maxServerCalls: number;
  /** See {@link MemoryBudget}. */
  readonly maxBufferedBytes: number;
  /**
   * How long a refused caller should wait. Called for each refusal, so that callers do not all
   * retry at once.
   */
  readonly retryAfterMs: () => number;
  readonly clock: Clock;
}

/** A method, and how it is served. */
export interface Served {
  readonly method: AnyMethod;
  /**
   * Served even when the server is full or read-only, because a health check must not fail then.
   */
  readonly isAlwaysTaken: boolean;
  /** The call limit of the method's service, if the service has a capacity. */
  readonly limit: CallLimit | undefined;
}

/** A call that wants to start. */
interface Applicant extends Served {
  readonly peer: object;
  readonly metadata: Metadata;
  isCounted: boolean;
}

/** Why a call reached no handler. */
export type RefusalReason =
  | 'serverFull'
  | 'serviceFull'
  | 'connectionFull'
  | 'memoryFull'
  | 'readOnly'
  | 'notServing'
  | 'unknownMethod'
  | 'otherDefinition'
  | 'late'
  | 'metadata';

/** A partition lasts longer than a peak of load, so callers wait longer by this factor. */
const READ_ONLY_PAUSE = 5;
