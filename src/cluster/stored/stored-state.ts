/**
 * Optimistic concurrency control over the application's database, with group commit for each key.
 * The database decides between two writers, so nothing in this folder may depend on which worker
 * owns a key.
 */
import { AsyncResource } from 'node:async_hooks';
import { expectNames, invalidArgument } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import { systemClock } from '../../base/system/system-clock.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import { Deferred, waitFor } from '../../base/util/wait.ts';
import { expectKeyText, parseState, type StateText, toStateText } from './state-text.ts';

/** A database that can compare and swap the text of a key. `undefined` stands for a missing key. */
export interface StateStore {
  /** Returns exactly the text that the last swap has stored, so it must not read from a replica. */
  read(key: string): Promise<string | undefined>;
  /**
   * Atomically replaces `expected` with `next`, and resolves to true once that is durable. Resolves
   * to false if the key holds anything else. `expected` and `next` always differ.
   */
  swap(key: string, expected: string | undefined, next: string | undefined): Promise<boolean>;
}

/** The options of a {@link StoredState}. */
export interface StoredStateOptions {
  /**
   * In a test, the host of a `TestNetwork` whose clock measures the time limits. Default: real
   * time.
   */
  readonly runtime?: { readonly clock: Clock };
}

/**
 * A JSON value for each key, which is saved before the call that changed it responds. A change is
 * saved only if the key still holds what was read, so two workers cannot overwrite each other.
 *
 * @example
 * const views = new StoredState<number>(redisStore(redis, 'views:'));
 * await views.update('/home', (count = 0) => count + 1, signal);
 */
export class StoredState<T> {
  readonly #store: StateStore;
  readonly #clock: Clock;
  /** The updates of each key that wait for the next write, in order. An idle key has no entry. */
  readonly #queues = new Map<string, Update[]>();

  /** @throws RpcError `INVALID_ARGUMENT` if `store` is no store, or an option is wrong. */
  constructor(store: StateStore, options: AllowUndefined<StoredStateOptions> = {}) {
    if (typeof store?.read !== 'function' || typeof store.swap !== 'function')
      throw invalidArgument('store', 'an object with read() and swap(), such as redisStore(redis, prefix)', store);
    expectNames('', options, { runtime: true });
    const { runtime = { clock: systemClock } } = options;
    if (typeof runtime.clock?.schedule !== 'function')
      throw invalidArgument('runtime', 'a host of a TestNetwork', runtime);
    this.#store = store;
    this.#clock = runtime.clock;
  }

  /**
   * Reads the value of a key from the database. Returns undefined if the key is missing.
   * @throws what the store throws, or RpcError `UNAVAILABLE` if the database does not respond.
   */
  async get(key: string): Promise<T | undefined> {
    expectKeyText('key', key);
    return parseState(key, await this.#read(key)) as T | undefined;
  }

  /**
   * Saves what `change` returns, and resolves to it. Concurrent updates of a key run in order, and
   * share one write.
   *
   * @param change gets a copy of the value, or undefined for a missing key. It runs at most once,
   * and not after `signal` is aborted. It returns plain JSON, or throws to leave the key unchanged.
   * @param signal the handler's signal, so that an abandoned call cannot replace a newer value
   * @throws what `change` or the store throws, or RpcError `UNAVAILABLE` if another process has
   * changed the key or the database does not respond. The change may be saved even so.
   */
  async update(key: string, change: (value: T | undefined) => T, signal: AbortSignal): Promise<T> {
    if (typeof change !== 'function') throw invalidArgument('change', 'a function that returns the new state', change);
    // A batch runs in the async context of the key's first update, which may be another user's.
    const scope = new AsyncResource('RpcStateUpdate');
    const apply = (stored: StateText): string =>
      toStateText(scope.runInAsyncScope(change, undefined, parseState(key, stored) as T | undefined));
    return parseState(key, await this.#enqueue(key, apply, signal)) as T;
  }

  /** Deletes a key, in order with its updates. It fails in the same ways as {@link update}. */
  async delete(key: string, signal: AbortSignal): Promise<void> {
    await this.#enqueue(key, () => undefined, signal);
  }

  #enqueue(key: string, apply: Update['apply'], signal: AbortSignal): Promise<StateText> {
    expectKeyText('key', key);
    if (typeof signal?.throwIfAborted !== 'function') throw invalidArgument('signal', "the handler's signal", signal);
    signal.throwIfAborted();
    const update: Update = { apply, signal, outcome: new Deferred() };
    const queue = this.#queues.get(key);
    if (queue) queue.push(update);
    else void this.#drain(key, [update]);
    return update.outcome.promise;
  }

  /**
   * Reads the key once, and bases each write on the one before. A conflict therefore fails all
   * waiting updates. They must not start over: after a pause or a partition, their callers may have
   * repeated them at another worker, and stored newer values since.
   */
  async #drain(key: string, queue: Update[]): Promise<void> {
    this.#queues.set(key, queue);
    let batch: Update[] = [];
    try {
      let stored = await this.#read(key);
      while (queue.length > 0) {
        batch = queue.splice(0);
        stored = await this.#save(key, stored, batch);
      }
    } catch (error) {
      for (const { outcome } of [...batch, ...queue]) outcome.reject(error);
    }
    this.#queues.delete(key);
  }

  /** Applies the updates to `stored` with one write, and returns the key's new text. */
  async #save(key: string, stored: StateText, batch: readonly Update[]): Promise<StateText> {
    let text = stored;
    const responses: (() => void)[] = [];
    for (const { apply, signal, outcome } of batch) {
      try {
        signal.throwIfAborted();
        const changed = apply(text);
        text = changed;
        responses.push(() => outcome.resolve(changed));
      } catch (error) {
        // An error may depend on an earlier change of the batch, so it also waits for the write.
        responses.push(() => outcome.reject(error));
      }
    }
    if (!(await this.#swap(key, stored, text))) throw new RpcError('UNAVAILABLE', CONFLICT_MESSAGE);
    for (const respond of responses) respond();
    return text;
  }

  async #read(key: string): Promise<StateText> {
    const text: unknown = await this.#inTime(READ_TIMEOUT_MS, () => this.#store.read(key));
    if (text === undefined || typeof text === 'string') return text;
    throw wrongReply('read', 'the stored string, or undefined for a missing key', text);
  }

  async #swap(key: string, expected: StateText, next: StateText): Promise<boolean> {
    // Nothing needs writing, but the responses still rely on a value that may be outdated by now.
    if (next === expected) return (await this.#read(key)) === expected;
    const isSwapped: unknown = await this.#inTime(WRITE_TIMEOUT_MS, () => this.#store.swap(key, expected, next));
    // The result object of a query is truthy even if no row has matched.
    if (typeof isSwapped !== 'boolean') throw wrongReply('swap', 'true or false', isSwapped);
    return isSwapped;
  }

  /** Without a limit, one lost reply would block its key until the worker restarts. */
  async #inTime<Reply>(limitMs: number, send: () => Promise<Reply>): Promise<Reply> {
    const clock = this.#clock;
    const endsAt = clock.now() + limitMs;
    // A query builder would run its query again for each call of `then`.
    const reply = Promise.resolve(send());
    const outcome = await waitFor(reply, { clock, ms: limitMs });
    // After a pause of the process, a late reply can come before the overdue timer.
    if (outcome === 'done' && clock.now() < endsAt) return reply;
    throw new RpcError('UNAVAILABLE', `The database did not respond within ${limitMs} ms`);
  }
}

interface Update {
  readonly apply: (stored: StateText) => StateText;
  readonly signal: AbortSignal;
  readonly outcome: Deferred<StateText>;
}

/** The message names only the type of the reply, which may contain the application's data. */
function wrongReply(method: string, expected: string, reply: unknown): TypeError {
  const type = reply === null ? 'null' : typeof reply;
  return new TypeError(`Expected ${method}() of the store to resolve to ${expected}, got ${type}`);
}

/**
 * This must stay shorter than the default suspicion of a silent worker. Then a read cannot return
 * what another worker has stored after taking over a call that still waits here.
 */
const READ_TIMEOUT_MS = 3_000;
const WRITE_TIMEOUT_MS = 10_000;
const CONFLICT_MESSAGE =
  'The key has changed in the database meanwhile. If that happens often, route all its writes with @ownerOf';
