import { AsyncResource } from 'node:async_hooks';
import { invalidArgument, invalidSecret } from '../../base/errors/expect.ts';
import { explain } from '../../base/errors/explain.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { CandidatePool } from '../routing/candidates.ts';
import { workerAt } from '../routing/pick.ts';
import type { TagFilterInput } from '../routing/tag-filter.ts';
import { createWorker, toSnapshot, type Worker } from '../routing/worker.ts';
import { bindFilter } from './bound-filter.ts';
import { hostOf, type KeySubscription } from './pool-host.ts';
import type { WorkerRegistry } from './worker-registry.ts';

/**
 * A listener for `onOwnersChange`. It receives a function that returns the owner of a key, and may
 * return a promise.
 */
export type OwnersListener = (ownerOf: (key: string) => Worker | undefined) => void;

/**
 * Looks up which worker owns each key of one service, and notifies listeners when the owners
 * change.
 */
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
    bindFilter(filter);
    this.#pool = registry.poolOf(filter).withService(service);
  }

  /**
   * Returns the worker that owns a key, or undefined if no worker is ready.
   * @throws RpcError `INVALID_ARGUMENT` unless the key is a string, or an integer for a service
   * that this node serves with `@ownerOf`.
   */
  ownerOf(key: string): Worker | undefined {
    if (typeof key !== 'string' && !hostOf(this.#registry.source)?.keys?.has(this.#service))
      throw invalidSecret('key', 'a string');
    const owner = workerAt(this.#pool.updated(), { kind: 'owner', key: toKeyString(key) });
    return owner && toSnapshot(owner);
  }

  /**
   * Like {@link ownerOf}, but also logs a warning if a likely mistake, such as a misspelled service
   * name, leaves the key without an owner.
   */
  lookUp(key: string): Worker | undefined {
    this.#registry.warnOfEmpty('ownerOf', this.#pool);
    return this.ownerOf(key);
  }

  /**
   * Calls `listener` after each change of the owners. Returns a function that unsubscribes it.
   * @throws RpcError `INVALID_ARGUMENT` unless `listener` is a function with at most one parameter.
   */
  subscribe(listener: OwnersListener): () => void {
    if (typeof listener !== 'function') throw invalidArgument('listener', 'a function', listener);
    if (listener.length > 1) throw new RpcError('INVALID_ARGUMENT', SAVES_AT_HANDOFF_MESSAGE);
    this.#registry.warnOfEmpty('onOwnersChange', this.#pool);
    let knownFingerprint = this.#ownersFingerprint();
    const nodeKeys = hostOf(this.#registry.source)?.keys;
    const unsubscribeKeys = nodeKeys?.subscribe(this.#service, this.#toSubscription(listener));
    const unsubscribeRegistry = this.#registry.subscribeWithLocal(() => {
      if (nodeKeys?.has(this.#service)) return;
      // A pool from `createPool` forgets all nodes when it becomes idle. That is not a change of
      // the owners.
      if (this.#registry.source.listing && this.#registry.source.nodes().length === 0) return;
      this.#registry.warnOfEmpty('onOwnersChange', this.#pool);
      const currentFingerprint = this.#ownersFingerprint();
      if (currentFingerprint === knownFingerprint) return;
      knownFingerprint = currentFingerprint;
      Promise.resolve(listener((key) => this.ownerOf(key))).catch(this.#logFailure);
    });
    return () => {
      unsubscribeKeys?.();
      unsubscribeRegistry();
    };
  }

  #toSubscription(listener: OwnersListener): KeySubscription {
    const notifyListener: KeySubscription['tell'] = async (holderOf) => {
      const ownerOf = (key: string): Worker | undefined => {
        const keyHolder = holderOf(toKeyString(key));
        if (keyHolder === undefined) return undefined;
        const { nodeId, epoch, address, tags } = keyHolder;
        // The key's holder comes from the handoff, the protocol that moves keys between workers.
        // The registry gets its workers from gossip, so it may not list the holder's process. In
        // that case, build the worker from the holder's details.
        const listedWorker = workerAt(this.#pool.updated(), { kind: 'node', nodeId });
        return toSnapshot(
          listedWorker?.epoch === epoch
            ? listedWorker
            : createWorker({ nodeId, epoch, address, tags, state: 'alive' }, () => {}),
        );
      };
      await listener(ownerOf);
    };
    return {
      workerFilter: this.#registry.workerFilter,
      filter: this.#hasFilter ? this.#pool.filter : undefined,
      // Bind the listener to the subscriber's async context. Any call can trigger a change, and the
      // listener must not run in that call's context.
      tell: AsyncResource.bind(notifyListener),
    };
  }

  readonly #logFailure = (thrown: unknown): void => {
    hostOf(this.#registry.source)?.runtime.logger.error('a listener of onOwnersChange failed', {
      service: this.#service,
      error: explain(thrown),
    });
  };

  /**
   * Returns a string that changes whenever the set of owners does. It includes the epochs, because
   * a restarted worker owns the same keys but has lost their state.
   */
  #ownersFingerprint(): string {
    return JSON.stringify(this.#pool.updated().owners.map(({ nodeId, epoch }) => [nodeId, epoch]));
  }
}

/**
 * Converts a key to a string. Integers are accepted because a method with `@ownerOf` can have
 * integer keys, which a program may store unconverted.
 */
function toKeyString(key: unknown): string {
  if (typeof key === 'string' || typeof key === 'bigint' || Number.isSafeInteger(key)) return String(key);
  throw invalidSecret('key', 'a string');
}

const SAVES_AT_HANDOFF_MESSAGE =
  'Expected a listener of onOwnersChange with one parameter, because saving state at a handoff loses writes. If the listener saves state, replace it and its Map with StoredState: see docs/how-to/saving-state.md. If it saves nothing, remove its second parameter';
