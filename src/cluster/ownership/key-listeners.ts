import { RpcError } from '../../base/errors/rpc-error.ts';
import { hashText } from '../../base/util/hash-text.ts';
import type { Rival, Share } from '../handoff/share.ts';
import type { KeySubscription } from '../pool/pool-host.ts';

/**
 * The `onOwnersChange` listeners for one service of this node. A listener may subscribe before the
 * service is registered.
 */
export class KeyListeners {
  /** Maps each listener to the last key assignment that it was called with. */
  readonly #told = new Map<KeySubscription, Share | undefined>();
  #scope: KeySubscription | undefined;

  get size(): number {
    return this.#told.size;
  }

  /**
   * The subscription whose tag filters decide which workers share the service's keys. It is kept
   * after it unsubscribes, because a change of the filters would move keys.
   */
  get scope(): KeySubscription | undefined {
    return this.#scope;
  }

  add(subscription: KeySubscription): void {
    this.#told.set(subscription, undefined);
    if (this.#scope?.filter === undefined) this.#scope = subscription;
  }

  delete(subscription: KeySubscription): void {
    this.#told.delete(subscription);
  }

  /** @throws RpcError `INVALID_ARGUMENT` if the listeners and `added` have different filters. */
  expectOneFilter(service: string, added?: KeySubscription): void {
    const filters = new Set(
      [this.#scope, ...this.#told.keys(), added].flatMap((one) => one?.filter?.description ?? []),
    );
    if (filters.size > 1)
      throw new RpcError(
        'INVALID_ARGUMENT',
        `${service} has ownerOf, so its listeners of onOwnersChange need the same filter, got ${[...filters].join(' and ')}`,
      );
  }

  /**
   * Runs the listeners that have not seen this assignment yet. Calls `onOwnedKey` whenever a
   * listener looks up a key that the local worker owns. Never rejects.
   */
  async tell(share: Share, isStale: boolean, onOwn: (hash: number) => void): Promise<void> {
    const ownerOf = (key: string): Rival | undefined => {
      const hash = hashText(key);
      if (share.owns(hash)) onOwn(hash);
      return share.ownerOf(hash);
    };
    const runs: Promise<void>[] = [];
    for (const subscription of [...this.#told.keys()]) {
      if (!this.#told.has(subscription) || this.#told.get(subscription) === share) continue;
      this.#told.set(subscription, share);
      runs.push(subscription.tell(ownerOf, isStale));
    }
    await Promise.all(runs);
  }
}
