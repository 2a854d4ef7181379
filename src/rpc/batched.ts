import { AsyncResource } from 'node:async_hooks';
import { expectInteger, expectNames } from '../errors/expect.ts';
import type { RpcError } from '../errors/rpc-error.ts';
import type { ScheduledTask } from '../ports/environment.ts';
import { systemClock } from '../system/system-clock.ts';
import { Deferred } from '../util/wait.ts';
import type { CallContext } from './service.ts';

/** How many calls make a batch. */
export interface BatchOptions {
  /** A batch with this many calls is handled at once. */
  readonly maxItems: number;
  /** How long the first call of a batch waits for others, in milliseconds. */
  readonly maxWaitMs: number;
}

/**
 * Handles a batch. Returns a response for each request, in the same order: an `RpcError` fails that call only. If it throws, all calls of
 * the batch fail.
 */
export type BatchHandler<TRequest, TResponse> = (
  requests: readonly TRequest[],
  contexts: readonly CallContext[],
) => Promise<readonly (TResponse | RpcError)[]> | readonly (TResponse | RpcError)[];

/**
 * Makes the handler of a unary method from one that takes several requests at once, as models do. A call that is cancelled while it waits
 * is left out of its batch; after that, only the `signal` of its context aborts.
 * @throws RpcError `INVALID_ARGUMENT` for a wrong option.
 *
 * @example
 * server.register(embeddingService({ embed: batched({ maxItems: 32, maxWaitMs: 5 }, (texts) => model.embed(texts)) }));
 */
export function batched<TRequest, TResponse>(
  options: BatchOptions,
  handler: BatchHandler<TRequest, TResponse>,
): (request: TRequest, context: CallContext) => Promise<TResponse> {
  expectNames('', options, { maxItems: true, maxWaitMs: true });
  expectInteger('maxItems', options.maxItems, 1);
  expectInteger('maxWaitMs', options.maxWaitMs, 0);
  // A batch belongs to no single call, so it has an async context of its own.
  const inOwnScope: typeof handler = (...batch) => new AsyncResource('RpcBatch').runInAsyncScope(handler, undefined, ...batch);
  const batches = new Batches(options, AsyncResource.bind(inOwnScope));
  return (request, context) => batches.add(request, context);
}

class Batches<TRequest, TResponse> {
  readonly #options: BatchOptions;
  readonly #handler: BatchHandler<TRequest, TResponse>;
  #waiting: BatchedCall<TRequest, TResponse>[] = [];
  #timer: ScheduledTask | undefined;

  constructor(options: BatchOptions, handler: BatchHandler<TRequest, TResponse>) {
    this.#options = options;
    this.#handler = handler;
  }

  add(request: TRequest, context: CallContext): Promise<TResponse> {
    const { maxItems, maxWaitMs } = this.#options;
    const answer = new Deferred<TResponse>();
    this.#waiting.push({ request, context, answer });
    if (this.#waiting.length >= maxItems) this.#begin();
    else this.#timer ??= (context.clock ?? systemClock).schedule(maxWaitMs, () => this.#begin());
    return answer.promise;
  }

  #begin(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    const batch: BatchedCall<TRequest, TResponse>[] = [];
    for (const call of this.#waiting) {
      const { signal } = call.context;
      if (signal.aborted) call.answer.reject(signal.reason);
      else batch.push(call);
    }
    this.#waiting = [];
    if (batch.length > 0) void this.#run(batch);
  }

  /** Never rejects. */
  async #run(batch: readonly BatchedCall<TRequest, TResponse>[]): Promise<void> {
    try {
      const requests = batch.map(({ request }) => request);
      const contexts = batch.map(({ context }) => context);
      const answers = await this.#handler(requests, contexts);
      if (answers.length !== batch.length) throw new Error(`Expected ${batch.length} answers to a batch, got ${answers.length}`);
      batch.forEach(({ answer }, index) => {
        const value = answers[index] as TResponse | RpcError;
        if (value instanceof Error) answer.reject(value);
        else answer.resolve(value);
      });
    } catch (error) {
      for (const { answer } of batch) answer.reject(error);
    }
  }
}

interface BatchedCall<TRequest, TResponse> {
  readonly request: TRequest;
  readonly context: CallContext;
  readonly answer: Deferred<TResponse>;
}
