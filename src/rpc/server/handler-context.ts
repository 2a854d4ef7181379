import { AsyncResource } from 'node:async_hooks';
import type { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import type { Connection, Peer } from '../../base/interfaces/transport.ts';
import { type AnySignal, followSignal, LazySignal, type LazySignalHooks, onAbort } from '../../base/util/abort.ts';
import { addSignalGetter, signalOf } from '../call-signal.ts';
import { type CallOptions, NO_OPTIONS } from '../channel.ts';
import { priorityOf } from '../engine/call-limit.ts';
import type { CallContext, InheritedCallOptions } from '../service.ts';
import { checkMetadata, type Metadata, type MetadataValue, NO_METADATA } from '../wire/metadata.ts';
import { PRIORITY_KEY } from '../wire/payloads.ts';
import type { HandlerCall } from './handler-call.ts';

/** The context of one call. The abort signal is made only when a handler asks for it. */
export class HandlerContext implements CallContext {
  /**
   * False when tracing has refused the caller's trace. Other calls then do not inherit it either.
   */
  isTraceTrusted = true;
  readonly #call: HandlerCall;
  #lazySignal: LazySignal | undefined;
  #closing: AbortSignal | undefined;
  #stopWatchingClosing: (() => void) | undefined;
  #cleanUps: (() => void)[] | undefined;

  constructor(call: HandlerCall) {
    this.#call = call;
  }

  get call(): HandlerCall {
    return this.#call;
  }

  /** The connection that the call came over. */
  get connection(): Connection {
    return this.#call.owner.connection.transport;
  }

  /** Why the signal has aborted. */
  get ended(): RpcError | undefined {
    return this.#lazySignal?.reason as RpcError | undefined;
  }

  get method(): string {
    return this.#call.method.name;
  }

  get peer(): Peer {
    return this.#call.peer;
  }

  get metadata(): Metadata {
    return this.#call.metadata;
  }

  get signal(): AbortSignal {
    return this.lazySignal.signal;
  }

  /** Aborts with {@link signal}, and does not create that. */
  get lazySignal(): LazySignal {
    this.#lazySignal ??= new LazySignal(undefined, SIGNAL_HOOKS);
    return this.#lazySignal;
  }

  /**
   * Each call has its own: before Node.js 24, `AbortSignal.any` would leave something at that of
   * the connection for each call.
   */
  get closing(): AbortSignal {
    if (!this.#closing) {
      const { closing } = this.#call;
      const controller = new AbortController();
      // AsyncResource.bind takes 2 KB more on Node.js 20.
      const scope = new AsyncResource('RpcSignal');
      const abort = (): void => scope.runInAsyncScope(controller.abort, controller, closing.reason);
      this.#closing = controller.signal;
      if (closing.aborted) abort();
      else this.#stopWatchingClosing = onAbort(closing, abort);
      this.releaseIfOver();
    }
    return this.#closing;
  }

  /** Lets the connection forget this call, once both the call and its handler have ended. */
  releaseIfOver(): void {
    if (this.#call.isEnded && !this.#call.isRunning) this.#stopWatchingClosing?.();
  }

  get clock(): Clock {
    return this.#call.owner.connection.clock;
  }

  remainingMs(): number {
    const { deadlineAt } = this.#call;
    if (deadlineAt === Number.POSITIVE_INFINITY) return deadlineAt;
    return Math.max(0, deadlineAt - this.clock.now());
  }

  setResponseMetadata(metadata: Metadata): void {
    const call = this.#call;
    const merged = call.responseMetadata === undefined ? { ...metadata } : { ...call.responseMetadata, ...metadata };
    checkMetadata(merged, call.owner.connection.settings.maxMetadataBytes);
    call.responseMetadata = merged;
  }

  callOptions(extra: CallOptions = NO_OPTIONS): InheritedCallOptions {
    const call = this.#call;
    const metadata = this.#inheritedMetadata(extra.metadata);
    const timeoutMs = this.#inheritedTimeoutMs(extra.timeoutMs);
    // Servers read the priority from the metadata, but the queue of a cluster client reads the
    // option.
    const priority = extra.priority ?? priorityOf(metadata ?? NO_METADATA);
    const other = signalOf(extra);
    const options: Record<string, unknown> = {};
    if (extra !== NO_OPTIONS) Object.assign(options, extra);
    if (priority !== 0) options.priority = priority;
    if (call.method.kind !== 'unary') options.isRelaying = () => !call.isEnded;
    if (timeoutMs !== undefined) options.timeoutMs = timeoutMs;
    if (metadata !== undefined) options.metadata = metadata;
    return addSignalGetter(options, other ? this.#either(other) : this.lazySignal);
  }

  /** A signal that aborts with this call, or with another signal as long as this call lasts. */
  #either(other: AnySignal): LazySignal {
    if (this.#call.isEnded) return this.lazySignal;
    const either = new LazySignal(undefined, SIGNAL_HOOKS);
    // The signal of this call goes with it, but the other one may live long.
    followSignal(either, this.lazySignal);
    this.whenOver(followSignal(either, other));
    return either;
  }

  /** The smaller of both, where 0 of the caller's is no deadline. */
  #inheritedTimeoutMs(timeoutMs: number | undefined): number | undefined {
    const { deadlineAt, method } = this.#call;
    // A unary call has no deadline only if its caller wants none. A stream has none by default, and
    // its inner calls must keep their defaults.
    if (deadlineAt === Number.POSITIVE_INFINITY && method.kind !== 'unary') return timeoutMs;
    // 0 would mean no deadline; the signal has aborted by then.
    const remainingMs = Math.max(1, this.remainingMs());
    return timeoutMs === undefined || timeoutMs === 0 ? remainingMs : Math.min(remainingMs, timeoutMs);
  }

  /** What calls inherit from this one, with the given metadata; undefined when there is neither. */
  #inheritedMetadata(extra: Metadata | undefined): Metadata | undefined {
    const { metadata } = this.#call;
    if (metadata === NO_METADATA) return extra;
    let merged: Record<string, MetadataValue> | undefined;
    for (const [key, mostBytes] of INHERITED_KEYS) {
      const value = metadata[key];
      if (value === undefined || Buffer.byteLength(value) > mostBytes || (key !== PRIORITY_KEY && !this.isTraceTrusted))
        continue;
      merged ??= {};
      merged[key] = value;
    }
    return merged === undefined ? extra : Object.assign(merged, extra);
  }

  /** Runs the task when the call has ended, at once if it has. */
  whenOver(task: () => void): void {
    if (this.#call.isEnded) return task();
    this.#cleanUps ??= [];
    this.#cleanUps.push(task);
  }

  /**
   * Runs the task when the signal aborts, which it has not yet. That spares making the signal,
   * which costs more than a small call.
   */
  whenAborted(task: (error: RpcError) => void): void {
    this.lazySignal.add(() => task(this.ended as RpcError));
  }

  /** The call has ended. */
  finish(): void {
    if (this.#cleanUps) for (const task of this.#cleanUps) task();
    this.releaseIfOver();
  }

  /** The call has ended before its handler did, or its stream has failed. */
  abort(error: RpcError): void {
    this.lazySignal.abort(error);
  }
}

/**
 * Listeners run in the async context in which the signal was first asked for. On newer Node.js,
 * that of the call does not see what the handler has stored.
 */
const SIGNAL_HOOKS: LazySignalHooks = { createScope: () => new AsyncResource('RpcSignal') };

/** @internal */
export const MAX_BAGGAGE_BYTES = 4_096;

/**
 * The priority, and what a trace needs from one service to the next: W3C Trace Context and Baggage.
 * Each has a size limit: otherwise a caller could leave no room for a handler's own metadata, and
 * so make it fail.
 */
const INHERITED_KEYS: ReadonlyMap<string, number> = new Map([
  [PRIORITY_KEY, 128],
  ['traceparent', 128],
  ['tracestate', 512],
  ['baggage', MAX_BAGGAGE_BYTES],
]);
