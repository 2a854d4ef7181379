import type { Clock } from '../../../base/interfaces/environment.ts';
import { Deferred, waitFor } from '../../../base/util/wait.ts';
import { SERVER_TAG } from '../../../cluster/admin/model-tags.ts';
import type { ClusterClient } from '../../../cluster/pool/cluster-client.ts';
import type { Worker } from '../../../cluster/pool/routing/worker.ts';
import { FRESH_LIST, LIST_TAG, listMethod, listTagOf } from '../relay/model-list.ts';

/**
 * Asks all servers for their models ahead of their next health check, so that a model which was
 * just loaded is found.
 */
export class FreshLists {
  readonly #workers: ClusterClient;
  readonly #clock: Clock;
  /** The round that has not begun yet. One that has begun may have missed the model. */
  #next: Promise<void> | undefined;
  #begunAt: number = Number.NEGATIVE_INFINITY;

  constructor(workers: ClusterClient, clock: Clock) {
    this.#workers = workers;
    this.#clock = clock;
  }

  /**
   * Resolves when the tags of the workers show what their servers have now, except for those that
   * are slow to respond. Never rejects.
   */
  fetch(): Promise<void> {
    this.#next ??= this.#runRound();
    return this.#next;
  }

  async #runRound(): Promise<void> {
    const clock = this.#clock;
    await waitFor(undefined, { clock, ms: this.#begunAt + SPACING_MS - clock.now() });
    this.#next = undefined;
    this.#begunAt = clock.now();
    const servers = this.#workers.registry
      .workers()
      .filter(({ health, tags }) => health === 'healthy' && SERVER_TAG in tags);
    await Promise.allSettled(servers.map((worker) => this.#fetchFrom(worker)));
  }

  async #fetchFrom(worker: Worker): Promise<void> {
    const clock = this.#clock;
    const before = worker.tags[LIST_TAG];
    const retagged = new Deferred<void>();
    const unsubscribe = this.#workers.registry.subscribe(({ worker: { nodeId, tags } }) => {
      if (nodeId === worker.nodeId && tags[LIST_TAG] !== before) retagged.resolve();
    });
    try {
      const list = this.#workers.ask(worker, listMethod, { request: FRESH_LIST, timeoutMs: LIST_TIMEOUT_MS });
      if ((await waitFor(list, { clock, ms: LIST_TIMEOUT_MS })) !== 'done') return;
      if (listTagOf(await list) !== before) await waitFor(retagged.promise, { clock, ms: GOSSIP_TIMEOUT_MS });
    } finally {
      unsubscribe();
    }
  }
}

/** Between two rounds, however many clients ask for unknown models. */
const SPACING_MS = 100;
const LIST_TIMEOUT_MS = 1_000;
const GOSSIP_TIMEOUT_MS = 3_000;
