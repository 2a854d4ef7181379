import { AsyncResource } from 'node:async_hooks';
import { invalidArgument, invalidSecret } from '../../base/errors/expect.ts';
import { explain } from '../../base/errors/explain.ts';
import { hostOf, type KeySubscription } from './pool-host.ts';
import type { CandidatePool } from './routing/candidates.ts';
import { workerAt } from './routing/pick.ts';
import type { TagFilterInput } from './routing/tag-filter.ts';
import { createWorker, toSnapshot, type Worker } from './routing/worker.ts';
import type { WorkerRegistry } from './worker-registry.ts';

/**
 * Gets a function that returns the owner of a key, and always one `change`. It may return a
 * promise. With `isStale`, other workers may have served this one's keys: drop all state, and save
 * none of it.
 */
// A rest parameter, so that programs can still call their own listeners with one argument.
export type OwnersListener = (
  ownerOf: (key: string) => Worker | undefined,
  ...change: { readonly isStale: boolean }[]
) => void;

/** Tells a program who owns the keys of one service, and when that changes. */
export class KeyOwners {
  readonly #registry: WorkerRegistry;
  readonly #pool: CandidatePool;
  readonly #service: string;
  readonly #hasFilter: boolean;

  /** @throws RpcError `INVALID_ARGUMENT` for a wrong service or filter. */
  constructor(registry: WorkerRegistry, service: string, filter: TagFilterInput | undefined) {
    if (typeof service !== 'string')
      throw invalidArgument('service', 'the name of a service, such as "CacheService"', service);
    this.#registry = registry;
    this.#service = service;
    this.#hasFilter = filter !== undefined;
    this.#pool = registry.poolOf(filter).withService(service);
  }

  /**
   * @throws RpcError `INVALID_ARGUMENT` unless the key is a string, or an integer for a service
   * that this node has with `@ownerOf`.
   */
  ownerOf(key: string): Worker | undefined {
    if (typeof key !== 'string' && !hostOf(this.#registry.source)?.keys?.has(this.#service))
      throw invalidSecret('key', 'a string');
    const owner = workerAt(this.#pool.updated(), { kind: 'owner', key: toKey(key) });
    return owner && toSnapshot(owner);
  }

  /** As {@link ownerOf}, and warns if a likely mistake leaves the key without an owner. */
  lookUp(key: string): Worker | undefined {
    this.#registry.warnOfEmpty('ownerOf', this.#pool);
    return this.ownerOf(key);
  }

  /** Calls `listener` after each change of the owners. Returns a function that unsubscribes it. */
  subscribe(listener: OwnersListener): () => void {
    if (typeof listener !== 'function') throw invalidArgument('listener', 'a function', listener);
    this.#registry.warnOfEmpty('onOwnersChange', this.#pool);
    let known = this.#describe();
    const keys = hostOf(this.#registry.source)?.keys;
    const leaveKeys = keys?.subscribe(this.#service, this.#toSubscription(listener));
    const leaveRegistry = this.#registry.subscribeWithLocal(() => {
      if (keys?.has(this.#service)) return;
      // A pool that falls asleep forgets all nodes, and has learned nothing about the owners.
      if (this.#registry.source.listing && this.#registry.source.nodes().length === 0) return;
      this.#registry.warnOfEmpty('onOwnersChange', this.#pool);
      const present = this.#describe();
      if (present === known) return;
      known = present;
      Promise.resolve(listener((key) => this.ownerOf(key), { isStale: false })).catch(this.#logFailure);
    });
    return () => {
      leaveKeys?.();
      leaveRegistry();
    };
  }

  #toSubscription(listener: OwnersListener): KeySubscription {
    const tell: KeySubscription['tell'] = async (holderOf, isStale) => {
      const ownerOf = (key: string): Worker | undefined => {
        const holder = holderOf(toKey(key));
        if (holder === undefined) return undefined;
        const { nodeId, epoch, address, tags } = holder;
        // A handoff can be ahead of gossip, or behind it.
        const listed = workerAt(this.#pool.updated(), { kind: 'node', nodeId });
        return toSnapshot(
          listed?.epoch === epoch ? listed : createWorker({ nodeId, epoch, address, tags, state: 'alive' }, () => {}),
        );
      };
      await listener(ownerOf, { isStale });
    };
    return {
      workerFilter: this.#registry.workerFilter,
      filter: this.#hasFilter ? this.#pool.filter : undefined,
      // Any call may set off a change, and the listener must not run in that call's async context.
      tell: AsyncResource.bind((...args: Parameters<typeof tell>) => tell(...args).catch(this.#logFailure)),
    };
  }

  readonly #logFailure = (thrown: unknown): void => {
    hostOf(this.#registry.source)?.runtime.logger.error('a listener of onOwnersChange failed', {
      service: this.#service,
      error: explain(thrown),
    });
  };

  /** A restarted worker has its old keys without their state, so the epoch counts too. */
  #describe(): string {
    return JSON.stringify(this.#pool.updated().owners.map(({ nodeId, epoch }) => [nodeId, epoch]));
  }
}

/** A program's map may have the integer keys of `@ownerOf` as they are. */
function toKey(key: unknown): string {
  if (typeof key === 'string' || typeof key === 'bigint' || Number.isSafeInteger(key)) return String(key);
  throw invalidSecret('key', 'a string');
}
