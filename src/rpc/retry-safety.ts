import { RpcError } from '../base/errors/rpc-error.ts';
import { asTaken } from './client/outgoing-call.ts';
import type { InterceptedCall, Interceptor } from './interceptors.ts';
import { DONE, isStream, iteratorOf, streamsResponses } from './streams/iteration.ts';
import type { AnyMethod } from './wire/method.ts';

/**
 * Clears `notTaken` once the call was forwarded, so that callers do not retry a call that may have
 * run. An interceptor of a client may throw the refusal of another call, such as one to an audit
 * log.
 */
export function guardNotTaken(interceptor: Interceptor): Interceptor {
  return (next) => {
    const run = interceptor((call: PassingCall) => {
      const forwarded = call[FORWARDED];
      return forwarded ? mapFailures(call, () => next(call), forwarded.add(call.method)) : next(call);
    });
    return (call) => {
      const forwarded = new ForwardedCalls(call.method);
      return mapFailures(call, () => run({ ...call, [FORWARDED]: forwarded } as PassingCall), forwarded.correct);
    };
  };
}

/** A symbol, so that `{ ...call }` passes it on. */
const FORWARDED = Symbol('forwarded');
type PassingCall = InterceptedCall & { readonly [FORWARDED]?: ForwardedCalls };

type MapError = (error: unknown) => unknown;

async function mapFailures({ method }: InterceptedCall, run: () => Promise<unknown>, map: MapError): Promise<unknown> {
  try {
    const response = await run();
    if (!streamsResponses(method) || !isStream(response)) return response;
    const mapped = response instanceof MappedErrors ? response : new MappedErrors(response);
    mapped.maps.push(map);
    return mapped;
  } catch (error) {
    throw map(error);
  }
}

/**
 * The same items, but their error passes through `maps`. A stream is wrapped once, however many
 * interceptors pass it on.
 */
class MappedErrors<T> implements AsyncIterableIterator<T> {
  readonly maps: MapError[] = [];
  readonly #items: AsyncIterator<T> | Iterator<T>;

  constructor(items: AsyncIterable<T>) {
    this.#items = iteratorOf(items);
  }

  async next(): Promise<IteratorResult<T>> {
    try {
      return await this.#items.next();
    } catch (error) {
      throw this.maps.reduce((mapped, map) => map(mapped), error);
    }
  }

  async return(): Promise<IteratorResult<T>> {
    return (await this.#items.return?.()) ?? DONE;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }
}

/** The times that one interceptor has called `next` for one call. */
class ForwardedCalls {
  readonly #name: string;
  /** Those that were not refused, or not yet. */
  #open: { readonly number: number; readonly isOwn: boolean }[] = [];
  #count = 0;
  /** The latest of the call's own method. */
  #refusal: { readonly number: number; readonly error: RpcError } | undefined;

  constructor({ name }: AnyMethod) {
    this.#name = name;
  }

  /** Returns a function that notes the error of this pass, and returns it. */
  add({ name }: AnyMethod): MapError {
    const pass = { number: ++this.#count, isOwn: name === this.#name };
    this.#open.push(pass);
    return (error) => {
      if (!isRefusal(error)) return error;
      this.#open = this.#open.filter((other) => other !== pass);
      if (pass.isOwn) this.#refusal = { number: pass.number, error };
      return error;
    };
  }

  /** Calls of other methods before the refused one, such as a login, do not count. */
  readonly correct: MapError = (error) => {
    if (!isRefusal(error)) return error;
    const refused = this.#refusal?.error === error ? this.#refusal.number : 0;
    return this.#open.some(({ number, isOwn }) => isOwn || number > refused) ? asTaken(error) : error;
  };
}

function isRefusal(error: unknown): error is RpcError {
  return error instanceof RpcError && error.notTaken;
}
