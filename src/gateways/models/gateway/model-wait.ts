import type { Clock } from '../../../base/interfaces/environment.ts';
import { Deferred, waitFor } from '../../../base/util/wait.ts';
import { MODEL_SERVICE, SERVER_TAG } from '../../../cluster/admin/model-tags.ts';
import { isServing, type Worker } from '../../../cluster/pool/routing/worker.ts';
import type { WorkerRegistry } from '../../../cluster/pool/worker-registry.ts';
import { LIST_TAG } from '../relay/model-list.ts';

/**
 * Lets a request for an unknown model wait while that model may still come: while the gateway has
 * just started, or a new server has not listed its models yet. Clients retry the 503 that follows,
 * and would take a 404 as final.
 */
export class ModelWait {
  readonly #clock: Clock;
  readonly #waitMs: number;
  /** Until when each server counts as starting, by node id. */
  readonly #servers = new Map<string, { readonly epoch: number; readonly until: number }>();
  readonly #waiting = new Set<Deferred<void>>();
  #youngUntil = PAST;

  constructor(registry: Pick<WorkerRegistry, 'workers' | 'subscribe'>, clock: Clock, waitMs: number) {
    this.#clock = clock;
    this.#waitMs = waitMs;
    for (const worker of registry.workers()) this.#note(worker);
    registry.subscribe(({ kind, worker }) => {
      if (kind === 'workerJoined' || kind === 'workerUpdated') this.#note(worker);
      else this.#servers.delete(worker.nodeId);
      for (const change of this.#waiting) change.resolve();
    });
  }

  /** The gateway begins to take requests. Its sidecars may need some seconds to find it. */
  noteStart(): void {
    this.#youngUntil = this.#clock.now() + this.#waitMs;
  }

  /** Whether a server is new, and has not listed its models yet. */
  isStarting({ nodeId }: Worker): boolean {
    return (this.#servers.get(nodeId)?.until ?? PAST) > this.#clock.now();
  }

  /** Asks `isKnown` after each change of the workers, until it is true or `task` has ended. */
  async during(task: Promise<void>, isKnown: () => Promise<boolean>): Promise<void> {
    const ended = task.then(() => true);
    for (;;) {
      const change = new Deferred<void>();
      this.#waiting.add(change);
      try {
        if ((await isKnown()) || (await Promise.race([ended, change.promise]))) return;
      } finally {
        this.#waiting.delete(change);
      }
    }
  }

  /**
   * Asks `isKnown` after each change of the workers. Returns false if the time ran out while the
   * model could still come.
   */
  async until(
    isKnown: () => Promise<boolean>,
    { signal, timeoutMs }: { signal: AbortSignal; timeoutMs: number },
  ): Promise<boolean> {
    const clock = this.#clock;
    const endsAt = clock.now() + Math.min(this.#waitMs, timeoutMs || this.#waitMs);
    for (;;) {
      const change = new Deferred<void>();
      this.#waiting.add(change);
      try {
        if (await isKnown()) return true;
        const startingUntil = Math.max(this.#youngUntil, ...[...this.#servers.values()].map(({ until }) => until));
        if (startingUntil <= clock.now()) return true;
        if (
          (await waitFor(change.promise, { clock, signal, ms: Math.min(endsAt, startingUntil) - clock.now() })) !==
          'done'
        )
          return false;
      } finally {
        this.#waiting.delete(change);
      }
    }
  }

  #note({ nodeId, epoch, tags }: Worker): void {
    if (!(SERVER_TAG in tags)) return;
    if (LIST_TAG in tags || isServing(tags, MODEL_SERVICE)) this.#servers.set(nodeId, { epoch, until: PAST });
    else if (this.#servers.get(nodeId)?.epoch !== epoch)
      this.#servers.set(nodeId, { epoch, until: this.#clock.now() + STARTING_MS });
  }
}

const PAST: number = Number.NEGATIVE_INFINITY;
/** A large model takes minutes to load, and vLLM does not respond meanwhile. */
const STARTING_MS = 600_000;
