import { RpcError } from '../errors/rpc-error.ts';
import type { AnyMethod } from '../wire/method.ts';
import type { InterceptedCall, Interceptor } from './interceptors.ts';
import { DONE, isStream, iteratorOf, streamsResponses } from './iteration.ts';
import { asTaken } from './outgoing-call.ts';

/**
 * An interceptor of a client may throw the refusal of another call, such as one to an audit log. Callers would take that for a sign that this call can be sent again.
 * So its errors lose `notTaken` if what it has passed to `next` may have reached a handler.
 */
export function keepingTaken(interceptor: Interceptor): Interceptor {
  return (next) => {
    const run = interceptor((call: PassingCall) => {
      const passes = call[PASSES];
      return passes ? mapFailures(call, () => next(call), passes.add(call.method)) : next(call);
    });
    return (call) => {
      const passes = new Passes(call.method);
      return mapFailures(call, () => run({ ...call, [PASSES]: passes } as PassingCall), passes.correct);
    };
  };
}

/** A symbol, so that `{ ...call }` passes it on. */
const PASSES = Symbol('passes');
type PassingCall = InterceptedCall & { readonly [PASSES]?: Passes };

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

/** The same items, but their error passes through `maps`. A stream is wrapped once, however many interceptors pass it on. */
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
class Passes {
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
