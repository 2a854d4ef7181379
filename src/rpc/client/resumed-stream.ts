import { AsyncResource } from 'node:async_hooks';
import { invalidArgument } from '../../base/errors/expect.ts';
import { propagatedError } from '../../base/errors/failed-call.ts';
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
  /**
   * The retry policy of the whole stream. A pool passes its own, so that the retries within each
   * call share its counters. Default: a new policy.
   */
  readonly policy?: RetryPolicy;
  /**
   * Returns a `stream` function that hedges uploads: while the first worker is silent, the upload
   * may also be sent to a second worker. `second` returns the request for that second worker.
   */
  readonly withSecond?: (second: () => Promise<unknown>) => Channel['stream'];
}

interface Timing {
  readonly clock: Clock;
  readonly random: Random;
}

/** Returns whether the options ask for a broken stream to be resumed. */
export function resumes<TRequest, TItem>({ resume, resumeFrom }: StreamOptions<TRequest, TItem>): boolean {
  return resume !== undefined || resumeFrom !== undefined;
}

/**
 * Returns a resumable stream, which consists of a series of calls. When one call breaks off,
 * another call fetches the remaining items. All calls share the stream's timeout.
 * @throws RpcError the error of the last call, if the stream cannot be resumed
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
 * The iterator that the application reads from a resumable stream. It is not an async generator, so
 * that an item that has already arrived needs no promise, and so that `return()` does not wait for
 * a pending read.
 */
class ResumedStream<TRequest, TResponse> extends PullIterator<TResponse> {
  readonly #stream: Channel['stream'];
  readonly #call: ResumableCall<TRequest, TResponse>;
  readonly #timing: Timing;
  /**
   * The async context of the code that made the call. Each new call is opened in this context, even
   * if other code reads the stream.
   */
  readonly #scope = new AsyncResource('RpcStream');
  /** Aborts with the caller's signal, and when the caller leaves the stream. */
  readonly #cancelSignal: LazySignal;
  /** Opens the calls of the stream. Created by the first read. */
  #calls: StreamCalls<TRequest, TResponse> | undefined;
  /** The items of the current call. */
  #items: AsyncIterableIterator<TResponse> | undefined;
  /**
   * The last read that has not settled. Reads are serialized, because each may replace the call.
   */
  #lastRead: Promise<unknown> | undefined;
  #pendingReads = 0;
  #isEnded = false;

  constructor(
    stream: Channel['stream'],
    call: ResumableCall<TRequest, TResponse> & { readonly signal: AnySignal | undefined },
    timing: Timing,
  ) {
    super();
    this.#cancelSignal = new LazySignal(call.signal);
    this.#stream = stream;
    this.#call = { ...call, options: withSignal(call.options, this.#cancelSignal) };
    this.#timing = timing;
  }

  pull(): Pulled<TResponse> {
    const pulled = this.#pendingReads === 0 && this.#items !== undefined ? pull(this.#items) : undefined;
    if (pulled !== undefined && !(pulled instanceof Promise)) {
      this.#calls?.recordItem(pulled.value);
      return pulled;
    }
    const read = this.#read(pulled, this.#lastRead);
    if (this.#pendingReads > 0) this.#lastRead = read;
    return read;
  }

  async return(): Promise<IteratorResult<TResponse>> {
    const items = this.#items;
    this.#end();
    this.#cancelSignal.abort();
    await items?.return?.().catch(() => undefined);
    return DONE;
  }

  /**
   * Waits for the next result, and resumes the stream as often as necessary. `startedRead` is a
   * read that is already pending on the current call. `previousRead` is an earlier read that must
   * settle first.
   */
  async #read(
    startedRead: Pulled<TResponse> | undefined,
    previousRead: Promise<unknown> | undefined,
  ): Promise<IteratorResult<TResponse>> {
    this.#pendingReads++;
    try {
      if (previousRead !== undefined) await previousRead.catch(() => undefined);
      // A call is opened after each resumption, even if the reader has just left the stream. The
      // resume function may have returned a new stream of requests, and only a call closes that
      // stream.
      for (let step = startedRead, shouldContinue = !this.#isEnded; shouldContinue; step = undefined) {
        this.#calls ??= new StreamCalls(this.#stream, this.#call, this.#timing);
        try {
          this.#items ??= this.#scope.runInAsyncScope(this.#calls.open, this.#calls);
          const result = await (step ?? pull(this.#items));
          if (result.done) this.#end();
          else this.#calls.recordItem(result.value);
          return result;
        } catch (thrown) {
          this.#items = undefined;
          shouldContinue = !this.#isEnded;
          if (shouldContinue) await this.#calls.prepareNext(RpcError.from(thrown));
        }
      }
    } catch (error) {
      if (this.#isEnded) return DONE;
      this.#end();
      this.#cancelSignal.abort();
      throw propagatedError(error, this.#call.method.name);
    } finally {
      if (--this.#pendingReads === 0) this.#lastRead = undefined;
    }
    return DONE;
  }

  #end(): void {
    this.#isEnded = true;
    this.#items = undefined;
    this.#cancelSignal.detach();
  }
}

/**
 * Opens the successive calls of a resumable stream. After a call fails, this class decides whether
 * to resume, and builds the request for the next call.
 */
class StreamCalls<TRequest, TResponse> {
  readonly #call: ResumableCall<TRequest, TResponse>;
  readonly #timing: Timing;
  readonly #policy: RetryPolicy;
  readonly #stream: Channel['stream'];
  /** The options of each call. */
  readonly #options: CallOptions;
  readonly #deadlineAt: number;
  /**
   * Whether the request is a single value instead of a stream, so that it can always be sent again.
   */
  readonly #canRepeat: boolean;
  /** Whether the stream is restarted if it fails before its first item. */
  readonly #canRestart: boolean;
  readonly #progress: StreamProgress<TResponse>;
  /** All items received so far. They are collected only if the option `resumeFrom` is set. */
  readonly #items: TResponse[] = [];
  #nextRequest: RequestOrStream<TRequest>;
  #startedAt = 0;
  #wasAccepted = false;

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
    this.#nextRequest = request;
    const second = async (): Promise<unknown> =>
      resumeFrom && this.#items.length === 0 ? resumeFrom(request, []) : this.#nextRequest;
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
      this.#nextRequest,
      Object.assign({}, this.#options, { timeoutMs, idempotent: this.#canRepeat }),
    );
  }

  recordItem(item: TResponse): void {
    if (this.#call.options.resumeFrom) this.#items.push(item);
    this.#progress.recordItem(item, this.#timing.clock.now());
  }

  /**
   * Called when a call has broken off. Resolves when the next call can be opened.
   * @throws the final error of the stream, if it cannot be resumed
   */
  async prepareNext(error: RpcError): Promise<void> {
    this.#wasAccepted ||= !error.notTaken;
    try {
      this.#nextRequest = await this.#requestAfter(error);
    } catch (last) {
      throw this.#wasAccepted && last instanceof RpcError ? asTaken(last) : last;
    }
  }

  /** Waits for the backoff delay of the retry policy, and returns the request for the next call. */
  async #requestAfter(error: RpcError): Promise<RequestOrStream<TRequest>> {
    const { request, options } = this.#call;
    const { resume, resumeFrom, onResume } = options;
    const now = this.#timing.clock.now();
    const { count, lastItem: last } = this.#progress;
    if (now >= this.#deadlineAt || (count === 0 && !this.#canRestart)) throw error;
    const broken = { error, startedAt: this.#startedAt, now, ...this.#progress.endCall(this.#nextRequest) };
    const pauseMs = this.#policy.resumeDelayMs(broken, this.#timing.random);
    onResume?.(error);
    if (pauseMs > 0) await this.#wait(undefined, Math.min(pauseMs, this.#deadlineAt - this.#timing.clock.now()));
    if (count === 0 && (this.#canRepeat || !resumeFrom)) return this.#nextRequest;
    const next = await this.#awaitUntilDeadline(
      resumeFrom ? resumeFrom(request, [...this.#items]) : resume?.(request, last as TResponse, count),
    );
    if (!this.#canRepeat && isUsedUp(next))
      throw changedError(error, { message: `${error.message} (${STREAM_ALREADY_READ_HINT})` });
    return next;
  }

  /**
   * Waits for the request that the resume function returned, until the stream's deadline. The
   * function may be asynchronous, for example to look up a position in a database.
   */
  async #awaitUntilDeadline(next: unknown): Promise<RequestOrStream<TRequest>> {
    const promise = Promise.resolve(next) as Promise<RequestOrStream<TRequest>>;
    let isDone = false;
    try {
      isDone = await this.#wait(promise, Math.max(this.#deadlineAt - this.#timing.clock.now(), 1));
    } finally {
      // If a stream of requests arrives too late, no call will use and close it, so it is closed
      // here.
      if (!isDone && !this.#canRepeat) settleQuietly(() => promise.then((late) => holdRequests(late)()));
    }
    if (isDone) return promise;
    throw new RpcError(
      'DEADLINE_EXCEEDED',
      `${this.#call.method.name} timed out while its resume function made the request for the rest`,
    );
  }

  /**
   * Waits up to `ms`, and returns whether the promise resolved in that time.
   * @throws RpcError if the caller cancels the stream
   */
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
 * Returns options whose `resume` and `resumeFrom` receive the source that the caller originally
 * passed, such as a `Blob`, instead of the iterable that the library created from it.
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
 * Adapts the resume options of a method with a single parameter, so that the application's function
 * receives and returns that parameter instead of the request object that wraps it. Used by
 * generated clients.
 */
export function resumingBy<TName extends string, TParameter, TItem>(
  name: TName,
  options: AllowUndefined<StreamOptions<TParameter, TItem>> | undefined,
): StreamOptions<Record<TName, TParameter>, TItem> | undefined {
  type Request = Record<TName, TParameter>;
  if (options === undefined || !resumes(options as CallOptions))
    return options as StreamOptions<Request, TItem> | undefined;
  const { resume, resumeFrom, ...others } = options as StreamOptions<TParameter, TItem>;
  const wrapParameter = async (parameter: TParameter | PromiseLike<TParameter>): Promise<Request> =>
    ({ [name]: await parameter }) as Request;
  return {
    ...others,
    ...(resume && {
      resume: (request, last, count) => wrapParameter(resume.call(options, request[name], last, count)),
    }),
    ...(resumeFrom && {
      resumeFrom: (request, items) => wrapParameter(resumeFrom.call(options, request[name], items)),
    }),
  };
}

const STREAM_ALREADY_READ_HINT =
  'cannot resume with a stream that was already read: return a new one, or pass an array, a Blob or a function that opens it';
