import type { AllowUndefined } from '../util/allow-undefined.ts';
import { ERROR_CODES, type ErrorCode } from './codes.ts';

/** Shared by every copy of the package in a process. */
const BRAND = Symbol.for('rpcnet.RpcError');

/** What an {@link RpcError} carries besides code and message. */
export interface RpcErrorOptions {
  /** The application's own error value, typed by the service definition. Sent to the client. */
  readonly details?: unknown;
  /** Text or bytes by key. Sent to the client. */
  readonly metadata?: Readonly<Record<string, string | Uint8Array>>;
  /**
   * Whether a retry, possibly on another server, may succeed. Default: true for `UNAVAILABLE` and
   * `RESOURCE_EXHAUSTED`.
   */
  readonly retryable?: boolean;
  /**
   * True when the call never reached a handler. It is then safe to send again, even if the method
   * is not idempotent.
   */
  readonly notTaken?: boolean;
  /** How long to wait before a retry, in milliseconds. Sent to the client. */
  readonly retryAfterMs?: number | undefined;
  /** The underlying error. Never sent to the client. */
  readonly cause?: unknown;
  /** @internal */
  readonly method?: string | undefined;
  /** @internal */
  readonly attempts?: readonly FailedAttempt[];
}

/** An attempt of a call to workers of a cluster. */
export interface FailedAttempt {
  /** The label of the worker. */
  readonly worker: string;
  /** How long it took, in milliseconds. */
  readonly ms: number;
  readonly code: ErrorCode;
}

/**
 * The only error that RpcNet throws. Branch on {@link RpcError.code}, never on the message.
 *
 * `instanceof` also works across two copies of the package in one process.
 *
 * @example
 * try { await client.greet({ name: 'Ada' }); }
 * catch (error) { if (error instanceof RpcError && error.code === 'DEADLINE_EXCEEDED') retryLater(); }
 */
export class RpcError extends Error {
  override readonly name = 'RpcError';
  readonly code: ErrorCode;
  readonly details: unknown;
  readonly metadata: Readonly<Record<string, string | Uint8Array>>;
  readonly retryable: boolean;
  readonly notTaken: boolean;
  readonly retryAfterMs: number | undefined;
  /**
   * What was tried before the call failed, the latest 10 attempts in order. Empty unless a
   * `ClusterClient` made the call. Never sent to the client.
   */
  readonly attempts: readonly FailedAttempt[];
  /** `Service.method` of the call that failed. Absent from errors that do not come from a call. */
  declare readonly method?: string;

  constructor(code: ErrorCode, message: string, options: AllowUndefined<RpcErrorOptions> = {}) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    // A handler may take the code from another service's JSON.
    this.code = typeof code === 'string' && Object.hasOwn(ERROR_CODES, code) ? code : 'UNKNOWN';
    this.details = options.details;
    this.metadata = options.metadata ?? NO_METADATA;
    this.retryable = options.retryable ?? (code === 'UNAVAILABLE' || code === 'RESOURCE_EXHAUSTED');
    this.notTaken = options.notTaken ?? false;
    this.retryAfterMs = options.retryAfterMs;
    this.attempts = options.attempts ?? NO_ATTEMPTS;
    if (options.method !== undefined) this.method = options.method;
  }

  /**
   * Turns anything thrown into an `RpcError`: an `RpcError` is returned as it is, an `AbortError`
   * becomes `CANCELLED`, a `TimeoutError` becomes `DEADLINE_EXCEEDED`, and everything else gets the
   * code `fallback`.
   */
  static from(thrown: unknown, fallback: ErrorCode = 'INTERNAL'): RpcError {
    try {
      if (thrown instanceof RpcError) return thrown;
      if (isError(thrown))
        return new RpcError(CODES_BY_NAME.get(thrown.name) ?? fallback, textOf(thrown.message), { cause: thrown });
    } catch {
      // The thrown value has a getter that throws.
    }
    return new RpcError(fallback, textOf(thrown), { cause: thrown });
  }

  static override [Symbol.hasInstance](value: unknown): boolean {
    // biome-ignore lint/complexity/noThisInStatic: `this` is the derived class when `instanceof` is used with one, and those are compared the usual way
    if (RpcError !== this) return Function.prototype[Symbol.hasInstance].call(this, value);
    return typeof value === 'object' && value !== null && BRAND in value;
  }

  static {
    Object.defineProperty(RpcError.prototype, BRAND, { value: true });
  }
}

/**
 * Returns a copy with some parts changed. Calls on one connection may share an error, so it never
 * changes itself.
 */
export function changedError(error: RpcError, changes: RpcErrorOptions & { readonly message?: string }): RpcError {
  const changed = new RpcError(error.code, changes.message ?? error.message, {
    cause: error.cause,
    ...error,
    ...changes,
  });
  if (!changed.notTaken && isFromNoHandler(error)) FORMER_REFUSALS.add(changed);
  if (isFromShutdown(error)) SHUTDOWNS.add(changed);
  return changed;
}

/**
 * Whether an error is a refusal, also one that has lost `notTaken` because an earlier attempt of
 * its call reached a handler.
 */
export function isFromNoHandler(error: RpcError): boolean {
  return error.notTaken || FORMER_REFUSALS.has(error);
}

/**
 * The error of a handler that only relays its call, when what is behind it has not taken the call.
 * Its caller gets it as `notTaken`, and can send any call elsewhere.
 */
export function relayRefusal(message: string, options: RpcErrorOptions & { readonly retryAfterMs: number }): RpcError {
  const error = peerError('UNAVAILABLE', message, { ...options, notTaken: true });
  RELAY_REFUSALS.add(error);
  return error;
}

/** Whether {@link relayRefusal} has made an error. */
export function isRelayRefusal(error: RpcError): boolean {
  return RELAY_REFUSALS.has(error);
}

/** Whether a worker has refused a call because it could not read the request. */
export function isUnreadable(error: RpcError): boolean {
  const { code, details } = error;
  return (
    code === 'INVALID_ARGUMENT' &&
    isFromNoHandler(error) &&
    (details as { reason?: unknown } | undefined)?.reason === UNREADABLE
  );
}

/** The reason in the details of such a refusal. */
export const UNREADABLE = 'unreadable';

/**
 * In the metadata of `DEADLINE_EXCEEDED`: a call that the handler made has timed out, so the stream
 * is not resumed.
 */
export const INNER_TIMEOUT_KEY = 'rpcnet-inner-timeout';

/**
 * In the metadata of `UNAVAILABLE`: the key of the call has moved, which costs the call as little
 * as a graceful shutdown.
 */
export const KEY_MOVED_KEY = 'rpcnet-key-moved';

/**
 * In the metadata of the refusal of a worker that does not own the call's key: the hash of the key
 * as its handler would have got it.
 */
export const KEY_HASH_KEY = 'rpcnet-key-hash';

/**
 * Marks the error of a call whose server had announced its shutdown, and returns it. The mark never
 * leaves the process.
 */
export function fromShutdown(error: RpcError): RpcError {
  if (error.code === 'UNAVAILABLE' && !error.notTaken) SHUTDOWNS.add(error);
  return error;
}

/** Whether a graceful shutdown of its server, or the move of its key, has ended a call. */
export function isFromShutdown(error: RpcError): boolean {
  return SHUTDOWNS.has(error) || error.metadata[KEY_MOVED_KEY] !== undefined;
}

const SHUTDOWNS = new WeakSet<RpcError>();
const RELAY_REFUSALS = new WeakSet<RpcError>();
const FORMER_REFUSALS = new WeakSet<RpcError>();

/**
 * Marks an error as the outcome of a call, made or received by its client, and returns it. A
 * handler that does not catch it has not meant it for its own caller.
 */
export function callOutcome(thrown: unknown): RpcError {
  const error = RpcError.from(thrown);
  if (isCallOutcome(error)) return error;
  // The reason of a signal may be a frozen constant.
  return Object.defineProperty(Object.isExtensible(error) ? error : changedError(error, {}), OUTCOME, { value: true });
}

/** Whether an error is the outcome of a call, and was not made by the application. */
export function isCallOutcome(error: RpcError): boolean {
  return OUTCOME in error;
}

/**
 * Makes an error about what a peer did. It has no stack: that says nothing, costs more than the
 * peer's work, and a hostile peer can cause many.
 */
export function peerError(code: ErrorCode, message: string, options?: RpcErrorOptions): RpcError {
  return withoutStack(() => new RpcError(code, message, options));
}

/** Makes an error without a stack, which is most of what an error costs. */
export function withoutStack(create: () => RpcError): RpcError {
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 0;
  try {
    return create();
  } finally {
    Error.stackTraceLimit = stackTraceLimit;
  }
}

/**
 * Like `instanceof Error`, but also for errors of another realm. In a test that Jest runs, all
 * errors of Node.js itself are such.
 */
export function isError(value: unknown): value is Error {
  return value instanceof Error || /^\[object (?:Error|DOMException)\]$/.test(Object.prototype.toString.call(value));
}

/**
 * The stack of anything thrown, if it has one. V8 may make it only now, and throws for a name or
 * message that is no text.
 */
export function stackOf(thrown: unknown): string | undefined {
  try {
    return isError(thrown) ? thrown.stack : undefined;
  } catch {
    return undefined;
  }
}

const OUTCOME = Symbol.for('rpcnet.callOutcome');

const NO_ATTEMPTS: readonly FailedAttempt[] = Object.freeze([]);
const NO_METADATA: Readonly<Record<string, string | Uint8Array>> = Object.freeze({});

/** `String` throws for some values, such as `JSON.parse('{"toString":1}')`. */
export function textOf(thrown: unknown): string {
  try {
    return String(thrown);
  } catch {
    return 'An object was thrown that cannot be turned into text';
  }
}

const CODES_BY_NAME: ReadonlyMap<string, ErrorCode> = new Map([
  ['AbortError', 'CANCELLED'],
  ['TimeoutError', 'DEADLINE_EXCEEDED'],
]);
