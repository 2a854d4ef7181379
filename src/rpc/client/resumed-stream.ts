import { AsyncResource } from 'node:async_hooks';
import { invalidArgument } from '../../base/errors/expect.ts';
import { passedOn } from '../../base/errors/failed-call.ts';
import { changedError, RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock, Random } from '../../base/interfaces/environment.ts';
import { type AnySignal, LazySignal } from '../../base/util/abort.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import { waitFor } from '../../base/util/wait.ts';
import { signalOf, withSignal } from '../call-signal.ts';
import {
  type CallOptions,
  type Channel,
  isIdempotentCall,
  type RequestOrStream,
  resolveTimeoutMs,
  type StreamOptions,
} from '../channel.ts';
import { RESUMED_STREAM, RetryPolicy } from '../retry/retry-policy.ts';
import { holdDuringStream, holdRequests } from '../streams/held-requests.ts';
import { DONE, type Pulled, PullIterator, pull, settleQuietly } from '../streams/iteration.ts';
import { isReplayable, isUsedUp, type StreamSource, toRequests } from '../streams/request-source.ts';
import type { MethodDescriptor } from '../wire/method.ts';
import { abortError, asTaken } from './outgoing-call.ts';
import { StreamProgress } from './stream-progress.ts';

export interface ResumableCall<TRequest, TResponse> {
  readonly method: MethodDescriptor<TRequest, TResponse>;
  readonly request: RequestOrStream<TRequest>;
  readonly options: StreamOptions<RequestOrStream<TRequest>, TResponse>;
  /** A pool shares it with the attempts of each call. Default: a new one. */
  readonly policy?: RetryPolicy;
  /**
   * Makes calls whose upload may go to a second worker while the first one is silent. `second`
   * returns what that one gets.
   */
  readonly withSecond?: (second: () => Promise<unknown>) => Channel['stream'];
}

interface Timing {
  readonly clock: Clock;
  readonly random: Random;
}

/** Whether a stream with these options goes on when it breaks off. */
export function resumes<TRequest, TItem>({ resume, resumeFrom }: StreamOptions<TRequest, TItem>): boolean {
  return resume !== undefined || resumeFrom !== undefined;
}

/**
 * One stream made of several calls: when a call breaks off, another one brings the rest. The calls
 * share the stream's time limit.
 * @throws RpcError what ended the last call, if it cannot go on
 */
export function resumedStream<TRequest, TResponse>(
  stream: Channel['stream'],
  call: ResumableCall<TRequest, TResponse>,
  timing: Timing,
): AsyncIterableIterator<TResponse> {
  const { method, request, options } = call;
  return holdDuringStream(
    { method, request, signal: signalOf(options) },
    (_, signal) => new ResumedStream(stream, { ...call, signal }, timing),
  );
}

/**
 * The reader's side of a resumed stream. Written by hand, so that an item that has arrived costs no
 * promise, and `return()` waits for none.
 */
class ResumedStream<TRequest, TResponse> extends PullIterator<TResponse> {
  readonly #stream: Channel['stream'];
  readonly #call: ResumableCall<TRequest, TResponse>;
  readonly #timing: Timing;
  /** The async context of the caller, who may not be the reader. */
  readonly #scope = new AsyncResource('RpcStream');
  /** Aborts with the caller's signal, and when the caller leaves the stream. */
  readonly #abandon: LazySignal;
  /** Set by the first read. */
  #calls: StreamCalls<TRequest, TResponse> | undefined;
  /** The items of the current call. */
  #items: AsyncIterableIterator<TResponse> | undefined;
  /**
   * The last read that has not settled. Reads are serialized, because each may replace the call.
   */
  #lastRead: Promise<unknown> | undefined;
  #pendingReads = 0;
  #isOver = false;

  constructor(
    stream: Channel['stream'],
    call: ResumableCall<TRequest, TResponse> & { readonly signal: AnySignal | undefined },
    timing: Timing,
  ) {
    super();
    this.#abandon = new LazySignal(call.signal);
    this.#stream = stream;
    this.#call = { ...call, options: withSignal(call.options, this.#abandon) };
    this.#timing = timing;
  }

  pull(): Pulled<TResponse> {
    const pulled = this.#pendingReads === 0 && this.#items !== undefined ? pull(this.#items) : undefined;
    if (pulled !== undefined && !(pulled instanceof Promise)) {
      this.#calls?.noteItem(pulled.value);
      return pulled;
    }
    const read = this.#read(pulled, this.#lastRead);
    if (this.#pendingReads > 0) this.#lastRead = read;
    return read;
  }

  async return(): Promise<IteratorResult<TResponse>> {
    const items = this.#items;
    this.#end();
    this.#abandon.abort();
    await items?.return?.().catch(() => undefined);
    return DONE;
  }

  /**
   * Waits for the next result, through as many calls as that takes. `begun` is a read of the
   * present call.
   */
  async #read(
    begun: Pulled<TResponse> | undefined,
    before: Promise<unknown> | undefined,
  ): Promise<IteratorResult<TResponse>> {
    this.#pendingReads++;
    try {
      if (before !== undefined) await before.catch(() => undefined);
      // A call is opened after each resumption, even if the reader has just left: only a call
      // closes its stream of requests.
      for (let step = begun, goesOn = !this.#isOver; goesOn; step = undefined) {
        this.#calls ??= new StreamCalls(this.#stream, this.#call, this.#timing);
        try {
          this.#items ??= this.#scope.runInAsyncScope(this.#calls.open, this.#calls);
          const result = await (step ?? pull(this.#items));
          if (result.done) this.#end();
          else this.#calls.noteItem(result.value);
          return result;
        } catch (thrown) {
          this.#items = undefined;
          goesOn = !this.#isOver;
          if (goesOn) await this.#calls.prepareNext(RpcError.from(thrown));
        }
      }
    } catch (error) {
      if (this.#isOver) return DONE;
      this.#end();
      this.#abandon.abort();
      throw passedOn(error, this.#call.method.name);
    } finally {
      if (--this.#pendingReads === 0) this.#lastRead = undefined;
    }
    return DONE;
  }

  #end(): void {
    this.#isOver = true;
    this.#items = undefined;
    this.#abandon.detach();
  }
}

/**
 * The calls of a resumed stream: what each one asks for, and whether there is another after a
 * failure.
 */
class StreamCalls<TRequest, TResponse> {
  readonly #call: ResumableCall<TRequest, TResponse>;
  readonly #timing: Timing;
  readonly #policy: RetryPolicy;
  readonly #stream: Channel['stream'];
  /** The options of each call. */
  readonly #options: CallOptions;
  readonly #deadlineAt: number;
  /** Whether the request is a value, and not a stream. */
  readonly #canRepeat: boolean;
  /** Whether the stream goes on after a failure before its first item. */
  readonly #canRestart: boolean;
  readonly #progress: StreamProgress<TResponse>;
  /** All items so far; only with `resumeFrom`. */
  readonly #items: TResponse[] = [];
  #rest: RequestOrStream<TRequest>;
  #startedAt = 0;
  #wasTaken = false;

  /** @throws RpcError `INVALID_ARGUMENT` for a wrong option */
  constructor(stream: Channel['stream'], call: ResumableCall<TRequest, TResponse>, timing: Timing) {
    const { method, request, withSecond } = call;
    const { resume, resumeFrom, onResume: _, ...options } = call.options;
    if (resume && resumeFrom) throw invalidArgument('resume and resumeFrom', 'given one at a time', 'both');
    const timeoutMs = resolveTimeoutMs(method, options, 0);
    const isIdempotent = isIdempotentCall(method, options);
    this.#call = call;
    this.#timing = timing;
    this.#policy = call.policy ?? new RetryPolicy(RESUMED_STREAM);
    this.#options = options;
    this.#deadlineAt = timeoutMs === 0 ? Number.POSITIVE_INFINITY : timing.clock.now() + timeoutMs;
    this.#canRepeat = method.kind === 'serverStreaming';
    this.#canRestart = this.#canRepeat || (isIdempotent && (resumeFrom !== undefined || canResend(request)));
    this.#progress = new StreamProgress(!this.#canRepeat);
    this.#rest = request;
    const second = async (): Promise<unknown> =>
      resumeFrom && this.#items.length === 0 ? resumeFrom(request, []) : this.#rest;
    this.#stream = withSecond && isIdempotent && !this.#canRepeat ? withSecond(second) : stream;
  }

  /** Makes the next call. */
  open(): AsyncIterableIterator<TResponse> {
    this.#startedAt = this.#timing.clock.now();
    // The deadline may have passed during a pause, and 0 would mean no timeout.
    const timeoutMs =
      this.#deadlineAt === Number.POSITIVE_INFINITY ? 0 : Math.max(this.#deadlineAt - this.#startedAt, 1);
    return this.#stream(
      this.#call.method,
      this.#rest,
      Object.assign({}, this.#options, { timeoutMs, idempotent: this.#canRepeat }),
    );
  }

  noteItem(item: TResponse): void {
    if (this.#call.options.resumeFrom) this.#items.push(item);
    this.#progress.noteItem(item, this.#timing.clock.now());
  }

  /**
   * A call has broken off. Resolves when it is time for the next one. @throws the error of the
   * stream, if it cannot go on
   */
  async prepareNext(error: RpcError): Promise<void> {
    this.#wasTaken ||= !error.notTaken;
    try {
      this.#rest = await this.#requestAfter(error);
    } catch (last) {
      throw this.#wasTaken && last instanceof RpcError ? asTaken(last) : last;
    }
  }

  /** Waits as the policy says, and returns the request of the next call. */
  async #requestAfter(error: RpcError): Promise<RequestOrStream<TRequest>> {
    const { request, options } = this.#call;
    const { resume, resumeFrom, onResume } = options;
    const now = this.#timing.clock.now();
    const { count, last } = this.#progress;
    if (now >= this.#deadlineAt || (count === 0 && !this.#canRestart)) throw error;
    const broken = { error, startedAt: this.#startedAt, now, ...this.#progress.endCall(this.#rest) };
    const pauseMs = this.#policy.resumeDelayMs(broken, this.#timing.random);
    onResume?.(error);
    if (pauseMs > 0) await this.#wait(undefined, Math.min(pauseMs, this.#deadlineAt - this.#timing.clock.now()));
    if (count === 0 && (this.#canRepeat || !resumeFrom)) return this.#rest;
    const next = await this.#inTime(
      resumeFrom ? resumeFrom(request, [...this.#items]) : resume?.(request, last as TResponse, count),
    );
    if (!this.#canRepeat && isUsedUp(next)) throw changedError(error, { message: `${error.message} (${USED_UP})` });
    return next;
  }

  /** The application may look the rest up elsewhere. That takes from the time of the stream. */
  async #inTime(next: unknown): Promise<RequestOrStream<TRequest>> {
    const promise = Promise.resolve(next) as Promise<RequestOrStream<TRequest>>;
    let isDone = false;
    try {
      isDone = await this.#wait(promise, Math.max(this.#deadlineAt - this.#timing.clock.now(), 1));
    } finally {
      // No call will close a stream that comes too late.
      if (!isDone && !this.#canRepeat) settleQuietly(() => promise.then((late) => holdRequests(late)()));
    }
    if (isDone) return promise;
    throw new RpcError(
      'DEADLINE_EXCEEDED',
      `${this.#call.method.name} timed out while its resume function made the request for the rest`,
    );
  }

  /** Returns whether the promise has resolved in time. @throws RpcError when the caller gives up */
  async #wait(promise: Promise<unknown> | undefined, ms: number): Promise<boolean> {
    const signal = signalOf(this.#options);
    const outcome = await waitFor(promise, { clock: this.#timing.clock, ms, signal });
    if (signal && outcome === 'aborted') throw abortError(this.#call.method.name, signal);
    return outcome === 'done';
  }
}

function canResend(source: unknown): boolean {
  return isReplayable(toRequests(source as StreamSource<unknown>));
}

/**
 * Lets `resume` take the source that the caller gave, in place of the iterable that was made of it.
 */
export function resumingSource(
  source: unknown,
  options: StreamOptions<unknown, unknown>,
): StreamOptions<unknown, unknown> {
  const { resume, resumeFrom } = options;
  return {
    ...options,
    ...(resume && { resume: (_, last, count) => resume(source, last, count) }),
    ...(resumeFrom && { resumeFrom: (_, items) => resumeFrom(source, items) }),
  };
}

/**
 * For methods with one parameter: lets `resume` take and return that parameter, in place of the
 * request around it. Used by generated clients.
 */
export function resumingBy<TName extends string, TParameter, TItem>(
  name: TName,
  options: AllowUndefined<StreamOptions<TParameter, TItem>> | undefined,
): StreamOptions<Record<TName, TParameter>, TItem> | undefined {
  type Request = Record<TName, TParameter>;
  if (options === undefined || !resumes(options as CallOptions))
    return options as StreamOptions<Request, TItem> | undefined;
  const { resume, resumeFrom, ...others } = options as StreamOptions<TParameter, TItem>;
  const around = async (parameter: TParameter | PromiseLike<TParameter>): Promise<Request> =>
    ({ [name]: await parameter }) as Request;
  return {
    ...others,
    ...(resume && { resume: (request, last, count) => around(resume.call(options, request[name], last, count)) }),
    ...(resumeFrom && { resumeFrom: (request, items) => around(resumeFrom.call(options, request[name], items)) }),
  };
}

const USED_UP =
  'cannot resume with a stream that was already read: return a new one, or pass an array, a Blob or a function that opens it';
