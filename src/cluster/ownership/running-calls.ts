import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import { LinkedList } from '../../base/util/lists.ts';
import { isPromiseLike } from '../../rpc/server/handler-call.ts';
import { KEY_MOVED, type KeyedCall } from '../../rpc/server/keyed-call.ts';
import { MAX_WAIT_MS } from '../handoff/effects.ts';
import type { Share } from '../handoff/share.ts';

interface RunningCallsParts {
  readonly clock: Clock;
  /** A handler that kept its key from moving has ended. */
  onKeyFree(): void;
  warn(about: 'slowHandler' | 'cutHandler', method: string): void;
}

/**
 * The keyed calls of a service whose handlers run. A unary one keeps its key from moving; a stream
 * ends when its key moves.
 */
export class RunningCalls {
  readonly #parts: RunningCallsParts;
  readonly #unary = new LinkedList<KeyedCall>();
  readonly #streams = new Set<KeyedCall>();
  /** The unary calls whose keys wait for them, with the timers that limit this. */
  readonly #awaited = new Map<KeyedCall, ScheduledTask>();

  constructor(parts: RunningCallsParts) {
    this.#parts = parts;
  }

  /** The hashes of the keys that cannot move now. */
  get busy(): readonly number[] {
    return this.#unary.toArray().map(({ hash }) => hash);
  }

  /** Begins the handler, and returns its result. */
  run(keyed: KeyedCall): unknown {
    if (keyed.call.method.kind !== 'unary') {
      this.#streams.add(keyed);
      keyed.own.whenOver(() => this.#streams.delete(keyed));
      return keyed.handle();
    }
    const result = keyed.handle();
    if (!isPromiseLike(result)) return result;
    // A query builder runs again for each `then`.
    const response = Promise.resolve(result);
    const end = (): void => this.#end(keyed);
    this.#unary.push(keyed);
    response.then(end, end);
    return response;
  }

  /**
   * Ends the calls whose keys the share does not hold, and limits the time of those that keep a
   * lost key.
   */
  follow(share: Share): void {
    for (const keyed of this.#streams) if (!share.holds(keyed.hash)) keyed.call.failNow(KEY_MOVED);
    for (const keyed of this.#unary.toArray()) {
      if (share.owns(keyed.hash)) this.#stopAwaiting(keyed);
      else if (!share.holds(keyed.hash)) this.#cut(keyed);
      else if (!this.#awaited.has(keyed)) this.#await(keyed);
    }
  }

  /** Ends the unary calls, so that their keys can move. */
  cutAll(): void {
    for (const keyed of this.#unary.toArray()) this.#cut(keyed);
  }

  #await(keyed: KeyedCall): void {
    const { clock, warn } = this.#parts;
    const { call } = keyed;
    const after = (ms: number, task: () => void): void =>
      void this.#awaited.set(keyed, clock.schedule(ms, task, { unref: true }));
    const cutUnlessWanted = (): void => {
      if (!call.isEnded && Number.isFinite(call.deadlineAt)) return after(SLOW_MS, cutUnlessWanted);
      warn('cutHandler', call.method.name);
      this.#cut(keyed);
    };
    after(SLOW_MS, () => {
      warn('slowHandler', call.method.name);
      after(MAX_WAIT_MS - SLOW_MS, cutUnlessWanted);
    });
  }

  #cut(keyed: KeyedCall): void {
    keyed.call.failNow(KEY_MOVED);
    this.#end(keyed);
  }

  #end(keyed: KeyedCall): void {
    keyed.list?.remove(keyed);
    if (this.#awaited.size > 0 && this.#stopAwaiting(keyed)) this.#parts.onKeyFree();
  }

  #stopAwaiting(keyed: KeyedCall): boolean {
    this.#awaited.get(keyed)?.cancel();
    return this.#awaited.delete(keyed);
  }
}

const SLOW_MS = 5_000;
