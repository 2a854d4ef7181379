import type { Clock } from '../../../base/interfaces/environment.ts';
import { Deferred, waitFor } from '../../../base/util/wait.ts';
import { SERVER_TAG } from '../../../cluster/admin/model-tags.ts';
import type { ClusterClient } from '../../../pool/client/cluster-client.ts';
import type { Worker } from '../../../pool/routing/worker.ts';
import { FRESH_LIST, LIST_TAG, listMethod, listTagOf } from '../relay/model-list.ts';

/**
 * Asks all servers for their model lists without waiting for their next health check, so that a
 * request can find a model that has just been loaded.
 */
export class FreshLists {
  readonly #workers: ClusterClient;
  readonly #clock: Clock;
  /**
   * The next round of requests to the servers, which has not started yet. New callers all wait for
   * this round. A round that is already running is of no use to them, because it may have asked a
   * server just before the wanted model was loaded.
   */
  #nextRound: Promise<void> | undefined;
  #roundStartedAt: number = Number.NEGATIVE_INFINITY;

  constructor(workers: ClusterClient, clock: Clock) {
    this.#workers = workers;
    this.#clock = clock;
  }

  /**
   * Refreshes the model lists, and resolves when the workers' tags reflect them. Servers that are
   * slow to respond are skipped. Never rejects.
   */
  fetch(): Promise<void> {
    this.#nextRound ??= this.#runFetchRound();
    return this.#nextRound;
  }

  async #runFetchRound(): Promise<void> {
    const clock = this.#clock;
    await waitFor(undefined, { clock, ms: this.#roundStartedAt + ROUND_INTERVAL_MS - clock.now() });
    this.#nextRound = undefined;
    this.#roundStartedAt = clock.now();
    const servers = this.#workers.registry
      .workers()
      .filter(({ health, tags }) => health === 'healthy' && SERVER_TAG in tags);
    await Promise.allSettled(servers.map((worker) => this.#fetchFrom(worker)));
  }

  async #fetchFrom(worker: Worker): Promise<void> {
    const clock = this.#clock;
    const previousListTag = worker.tags[LIST_TAG];
    const tagChanged = new Deferred<void>();
    const unsubscribe = this.#workers.registry.subscribe(({ worker: { nodeId, tags } }) => {
      if (nodeId === worker.nodeId && tags[LIST_TAG] !== previousListTag) tagChanged.resolve();
    });
    try {
      const listResponse = this.#workers.callInternal(worker, listMethod, {
        request: FRESH_LIST,
        timeoutMs: LIST_TIMEOUT_MS,
      });
      if ((await waitFor(listResponse, { clock, ms: LIST_TIMEOUT_MS })) !== 'done') return;
      if (listTagOf(await listResponse) !== previousListTag)
        await waitFor(tagChanged.promise, { clock, ms: GOSSIP_TIMEOUT_MS });
    } finally {
      unsubscribe();
    }
  }
}

/**
 * The minimum time between the starts of two rounds, however many clients ask for unknown models.
 */
const ROUND_INTERVAL_MS = 100;
const LIST_TIMEOUT_MS = 1_000;
const GOSSIP_TIMEOUT_MS = 3_000;
