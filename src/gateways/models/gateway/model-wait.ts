import type { Clock } from '../../../base/interfaces/environment.ts';
import { Deferred, waitFor } from '../../../base/util/wait.ts';
import { MODEL_SERVICE, SERVER_TAG } from '../../../cluster/admin/model-tags.ts';
import { isServing, type Worker } from '../../../pool/routing/worker.ts';
import type { WorkerRegistry } from '../../../pool/workers/worker-registry.ts';
import { LIST_TAG } from '../relay/model-list.ts';

/**
 * Makes a request for an unknown model wait while the model may still appear: while the gateway has
 * only just started, or while a new server has not listed its models yet. If the wait times out,
 * the client gets a 503, which clients retry, instead of a 404, which they treat as final.
 */
export class ModelWait {
  readonly #clock: Clock;
  readonly #waitMs: number;
  /** For each server, by node id, the time until which the server counts as starting. */
  readonly #startupByServer = new Map<string, { readonly epoch: number; readonly until: number }>();
  readonly #changeWaiters = new Set<Deferred<void>>();
  #startupEndsAt = DISTANT_PAST;

  constructor(registry: Pick<WorkerRegistry, 'workers' | 'subscribe'>, clock: Clock, waitMs: number) {
    this.#clock = clock;
    this.#waitMs = waitMs;
    for (const worker of registry.workers()) this.#recordWorker(worker);
    registry.subscribe(({ kind, worker }) => {
      if (kind === 'workerJoined' || kind === 'workerUpdated') this.#recordWorker(worker);
      else this.#startupByServer.delete(worker.nodeId);
      for (const changeWaiter of this.#changeWaiters) changeWaiter.resolve();
    });
  }

  /**
   * Records that the gateway has started to accept requests. Unknown models may still appear for
   * `waitMs`, because sidecars can take several seconds to find a new gateway.
   */
  recordStart(): void {
    this.#startupEndsAt = this.#clock.now() + this.#waitMs;
  }

  /** Whether a server is new, and has not listed its models yet. */
  isStarting({ nodeId }: Worker): boolean {
    return (this.#startupByServer.get(nodeId)?.until ?? DISTANT_PAST) > this.#clock.now();
  }

  /**
   * Waits until `task` has finished or `isKnown` returns true. Calls `isKnown` again whenever a
   * worker changes.
   */
  async waitDuring(task: Promise<void>, isKnown: () => Promise<boolean>): Promise<void> {
    const taskEnded = task.then(() => true);
    for (;;) {
      const nextChange = new Deferred<void>();
      this.#changeWaiters.add(nextChange);
      try {
        if ((await isKnown()) || (await Promise.race([taskEnded, nextChange.promise]))) return;
      } finally {
        this.#changeWaiters.delete(nextChange);
      }
    }
  }

  /**
   * Waits while the model may still appear, and calls `isKnown` again whenever a worker changes.
   * Returns true if the model is known or nothing is starting any more. Returns false if the wait
   * timed out or was aborted.
   */
  async until(
    isKnown: () => Promise<boolean>,
    { signal, timeoutMs }: { signal: AbortSignal; timeoutMs: number },
  ): Promise<boolean> {
    const clock = this.#clock;
    const endsAt = clock.now() + Math.min(this.#waitMs, timeoutMs || this.#waitMs);
    for (;;) {
      const nextChange = new Deferred<void>();
      this.#changeWaiters.add(nextChange);
      try {
        if (await isKnown()) return true;
        const startingUntil = Math.max(
          this.#startupEndsAt,
          ...[...this.#startupByServer.values()].map(({ until }) => until),
        );
        if (startingUntil <= clock.now()) return true;
        if (
          (await waitFor(nextChange.promise, { clock, signal, ms: Math.min(endsAt, startingUntil) - clock.now() })) !==
          'done'
        )
          return false;
      } finally {
        this.#changeWaiters.delete(nextChange);
      }
    }
  }

  #recordWorker({ nodeId, epoch, tags }: Worker): void {
    if (!(SERVER_TAG in tags)) return;
    if (LIST_TAG in tags || isServing(tags, MODEL_SERVICE))
      this.#startupByServer.set(nodeId, { epoch, until: DISTANT_PAST });
    else if (this.#startupByServer.get(nodeId)?.epoch !== epoch)
      this.#startupByServer.set(nodeId, { epoch, until: this.#clock.now() + MAX_SERVER_STARTUP_MS });
  }
}

const DISTANT_PAST: number = Number.NEGATIVE_INFINITY;
/**
 * How long a new server counts as starting. A large model takes minutes to load, and vLLM does not
 * respond during that time.
 */
const MAX_SERVER_STARTUP_MS = 600_000;
