import { RpcError } from '../../base/errors/rpc-error.ts';
import { ANY_NODE } from '../../base/util/node-names.ts';
import type { Metadata } from '../wire/metadata.ts';
import type { Runtime } from './runtime.ts';

interface ConcurrencyLimiterOptions {
  readonly runtime: Runtime;
  /** What is served, for error messages: `joins`, for example. */
  readonly what: string;
  /** How many requests are served at once, including those that wait to run. */
  readonly capacity: number;
}

/**
 * A concurrency limit for one kind of request to a node. A request runs after the input that has
 * already arrived, so that failure-detector probes come first. All admitted requests run in the
 * same event-loop iteration, because a busy node may have only a few iterations a second. Requests
 * above the capacity are refused with `retryAfterMs`. Each member may use at most half of the
 * slots, while operators and the local node may use all of them.
 */
export class ConcurrencyLimiter {
  readonly #options: ConcurrencyLimiterOptions;
  readonly #slotHolders: string[] = [];

  constructor(options: ConcurrencyLimiterOptions) {
    this.#options = options;
  }

  /**
   * Runs `handle` after the input that has already arrived.
   * @throws RpcError `RESOURCE_EXHAUSTED` with `retryAfterMs` when all slots are in use.
   */
  async serve<T>(handle: () => T | Promise<T>, caller: string = ANY_NODE): Promise<T> {
    const releaseSlot = this.#acquireSlot(caller);
    try {
      await new Promise<void>((resolve) => this.#options.runtime.clock.afterInput(resolve));
      return await handle();
    } finally {
      releaseSlot();
    }
  }

  /**
   * Serves a stream, which holds its slot until it ends. `subscribe` is called with a function that
   * frees the slot early, and must return a function that unsubscribes.
   */
  async *stream<T>(
    handle: () => AsyncIterable<T>,
    subscribe: (free: () => void) => () => void,
    caller: string,
  ): AsyncGenerator<T, void> {
    const releaseSlot = this.#acquireSlot(caller);
    let hasSlot = true;
    const freeSlot = (): void => {
      if (hasSlot) releaseSlot();
      hasSlot = false;
    };
    const unsubscribe = subscribe(freeSlot);
    try {
      yield* handle();
    } finally {
      unsubscribe();
      freeSlot();
    }
  }

  /** Takes a slot, and returns a function that frees it. */
  #acquireSlot(caller: string): () => void {
    const { runtime, what, capacity } = this.#options;
    const slotHolders = this.#slotHolders;
    if (slotHolders.length >= capacity)
      throw busyError(`This node already serves ${capacity} ${what}, which is the limit`, runtime.random);
    const callerSlots = slotHolders.filter((other) => other === caller).length;
    if (caller !== ANY_NODE && callerSlots >= capacity / 2)
      throw busyError(
        `This node already serves ${callerSlots} ${what} for ${JSON.stringify(caller)}, which is the limit`,
        runtime.random,
      );
    slotHolders.push(caller);
    return () => void slotHolders.splice(slotHolders.indexOf(caller), 1);
  }
}

/** Returns an error that tells a caller why it was refused, and when to retry. */
export function busyError(why: string, random: { next(): number }, metadata: Metadata = {}): RpcError {
  const retryAfterMs = Math.ceil(RETRY_AFTER_MS * (0.5 + random.next()));
  return new RpcError('RESOURCE_EXHAUSTED', `${why}: try again in ${retryAfterMs} ms`, { retryAfterMs, metadata });
}

/**
 * Returns the milliseconds to wait before calling a busy node again, or undefined for any other
 * error. The result is between one and two times the node's `retryAfterMs`. This jitter keeps nodes
 * that were refused together from retrying together.
 */
export function busyPauseMs(error: RpcError, random: { next(): number }): number | undefined {
  if (error.code !== 'RESOURCE_EXHAUSTED' || error.retryAfterMs === undefined) return undefined;
  return Math.min(MAX_PAUSE_MS, error.retryAfterMs) * (1 + random.next());
}

/** The average `retryAfterMs` of a refusal. Jitter changes it by up to 50 % either way. */
const RETRY_AFTER_MS = 250;
const MAX_PAUSE_MS = 10_000;
