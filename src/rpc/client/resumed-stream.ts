import { AsyncResource } from 'node:async_hooks';
import { invalidArgument } from '../../errors/expect.ts';
import { changedError, RpcError } from '../../errors/rpc-error.ts';
import type { Clock, Random } from '../../ports/environment.ts';
import { RESUMED_STREAM, RetryPolicy } from '../../retry/retry-policy.ts';
import { waitFor } from '../../util/wait.ts';
import type { MethodDescriptor } from '../../wire/method.ts';
import { type CallOptions, type Channel, type RequestOrStream, resolveTimeoutMs, type StreamOptions } from '../channel.ts';
import { holdDuringStream, holdRequests } from '../streams/held-requests.ts';
import { DeferredStream } from '../streams/iteration.ts';
import { isReplayable, isUsedUp, type StreamSource, toRequests } from '../streams/request-source.ts';
import { abortError, asTaken } from './outgoing-call.ts';
import { StreamProgress } from './stream-progress.ts';

export interface ResumableCall<TRequest, TResponse> {
  readonly method: MethodDescriptor<TRequest, TResponse>;
  readonly request: RequestOrStream<TRequest>;
  readonly options: StreamOptions<RequestOrStream<TRequest>, TResponse>;
  /** A pool shares it with the attempts of each call. Default: a new one. */
  readonly policy?: RetryPolicy;
  /** Makes calls whose upload may go to a second worker while the first one is silent. `second` returns what that one gets. */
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
 * One stream made of several calls: when a call breaks off, another one brings the rest. The calls share the stream's time limit.
 * @throws RpcError what ended the last call, if it cannot go on
 */
export function resumedStream<TRequest, TResponse>(
  stream: Channel['stream'],
  call: ResumableCall<TRequest, TResponse>,
  timing: Timing,
): AsyncIterableIterator<TResponse> {
  const { options } = call;
  // A generator runs in the async context of its reader, who may not be the caller.
  const scope = new AsyncResource('RpcStream');
  const inScope: Channel['stream'] = (method, request, settings) => scope.runInAsyncScope(() => stream(method, request, settings));
  // The generator is wrapped because its own `return()` would wait for the next item, which may never come.
  const open = (): AsyncIterableIterator<TResponse> =>
    new DeferredStream(
      call.method,
      async (signal) => itemsOfCalls(inScope, { ...call, options: { ...options, signal } }, timing),
      options.signal,
    );
  return holdDuringStream({ method: call.method, request: call.request, signal: options.signal }, open);
}

async function* itemsOfCalls<TRequest, TResponse>(
  stream: Channel['stream'],
  { method, request, options, withSecond, policy = new RetryPolicy(RESUMED_STREAM) }: ResumableCall<TRequest, TResponse>,
  { clock, random }: Timing,
): AsyncGenerator<TResponse, undefined, undefined> {
  const { resume, resumeFrom, onResume, ...callOptions } = options;
  if (resume && resumeFrom) throw invalidArgument('resume and resumeFrom', 'given one at a time', 'both');
  const items: TResponse[] = [];
  const timeoutMs = resolveTimeoutMs(method, callOptions, 0);
  const deadlineAt = timeoutMs === 0 ? Number.POSITIVE_INFINITY : clock.now() + timeoutMs;
  const canRepeat = method.kind === 'serverStreaming';
  const isIdempotent = options.idempotent ?? method.idempotent;
  const canRestart = canRepeat || (isIdempotent && (resumeFrom !== undefined || canResend(request)));
  let rest = request;
  const second = async (): Promise<unknown> => (resumeFrom && items.length === 0 ? resumeFrom(request, []) : rest);
  const open = withSecond && isIdempotent && !canRepeat ? withSecond(second) : stream;
  const progress = new StreamProgress<TResponse>(!canRepeat);
  for (let wasTaken = false; ; ) {
    const startedAt = clock.now();
    try {
      for await (const item of open(method, rest as RequestOrStream<TRequest>, {
        ...callOptions,
        ...timeLeft(),
        idempotent: canRepeat,
      })) {
        if (resumeFrom) items.push(item);
        progress.noteItem(item, clock.now());
        yield item;
      }
      return undefined;
    } catch (thrown) {
      const error = RpcError.from(thrown);
      wasTaken ||= !error.notTaken;
      rest = await requestAfter(error, startedAt).catch((last: unknown) =>
        Promise.reject(wasTaken && last instanceof RpcError ? asTaken(last) : last),
      );
    }
  }

  /** Waits as the policy says, and returns the request of the next call. @throws the error of the stream, if it cannot go on */
  async function requestAfter(error: RpcError, startedAt: number): Promise<typeof rest> {
    const now = clock.now();
    const { count, last } = progress;
    if (now >= deadlineAt || (count === 0 && !canRestart)) throw error;
    const pauseMs = policy.resumeDelayMs({ error, startedAt, now, ...progress.endCall(rest) }, random);
    onResume?.(error);
    if (pauseMs > 0) await pause(pauseMs);
    if (count === 0 && (canRepeat || !resumeFrom)) return rest;
    const next = await inTime(resumeFrom ? resumeFrom(request, [...items]) : resume?.(request, last as TResponse, count));
    if (!canRepeat && isUsedUp(next)) throw changedError(error, { message: `${error.message} (${USED_UP})` });
    return next;
  }

  /** The application may look the rest up elsewhere. That takes from the time of the stream. */
  async function inTime(next: typeof rest | PromiseLike<typeof rest> | undefined): Promise<typeof rest> {
    const { signal } = callOptions;
    const promise = Promise.resolve(next) as Promise<typeof rest>;
    const outcome = await waitFor(promise, { clock, ms: Math.max(deadlineAt - clock.now(), 1), signal });
    if (outcome === 'done') return promise;
    // No call will close a stream that comes too late.
    if (!canRepeat) promise.then((late) => holdRequests(late)()).catch(() => undefined);
    if (outcome === 'aborted') throw abortError(method.name, signal as AbortSignal);
    throw new RpcError('DEADLINE_EXCEEDED', `${method.name} timed out while its resume function made the request for the rest`);
  }

  function timeLeft(): CallOptions {
    // The deadline may have passed during a pause, and 0 would mean no timeout.
    return { timeoutMs: deadlineAt === Number.POSITIVE_INFINITY ? 0 : Math.max(deadlineAt - clock.now(), 1) };
  }

  async function pause(ms: number): Promise<void> {
    const { signal } = callOptions;
    const outcome = await waitFor(undefined, { clock, ms: Math.min(ms, deadlineAt - clock.now()), signal });
    if (outcome === 'aborted') throw abortError(method.name, signal as AbortSignal);
  }
}

function canResend(source: unknown): boolean {
  return isReplayable(toRequests(source as StreamSource<unknown>));
}

/** Lets `resume` take the source that the caller gave, in place of the iterable that was made of it. */
export function resumingSource(source: unknown, options: StreamOptions<unknown, unknown>): StreamOptions<unknown, unknown> {
  const { resume, resumeFrom } = options;
  return {
    ...options,
    ...(resume && { resume: (_, last, count) => resume(source, last, count) }),
    ...(resumeFrom && { resumeFrom: (_, items) => resumeFrom(source, items) }),
  };
}

/**
 * For methods with one parameter: lets `resume` take and return that parameter, in place of the request around it. Used by generated clients.
 */
export function resumingBy<TName extends string, TParameter, TItem>(
  name: TName,
  options: StreamOptions<TParameter, TItem> | undefined,
): StreamOptions<Record<TName, TParameter>, TItem> | undefined {
  type Request = Record<TName, TParameter>;
  if (options === undefined || !resumes(options)) return options as StreamOptions<Request, TItem> | undefined;
  const { resume, resumeFrom, ...others } = options;
  const around = async (parameter: TParameter | PromiseLike<TParameter>): Promise<Request> => ({ [name]: await parameter }) as Request;
  return {
    ...others,
    ...(resume && { resume: (request, last, count) => around(resume.call(options, request[name], last, count)) }),
    ...(resumeFrom && { resumeFrom: (request, items) => around(resumeFrom.call(options, request[name], items)) }),
  };
}

const USED_UP = 'cannot resume with a stream that was already read: return a new one, or pass an array, a Blob or a function that opens it';
