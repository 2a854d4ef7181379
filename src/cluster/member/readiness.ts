import { expectInteger, expectNames } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import { Deferred, waitFor } from '../../base/util/wait.ts';
import type { EventHub } from '../events/event-hub.ts';

/** When a cluster counts as ready. */
export interface ReadyOptions {
  /** How many nodes must be alive, including this node. */
  readonly minNodes: number;
  /** Milliseconds to wait. Default 30,000. */
  readonly timeoutMs?: number;
}

/** The dependencies of {@link Readiness}. */
interface ReadinessOptions {
  readonly clock: Clock;
  readonly hub: Pick<EventHub, 'subscribe'>;
  readonly countAlive: () => number;
  /** Returns why the latest attempts to join through the seeds failed. */
  readonly seedFailures: () => readonly string[];
}

/** Implements `ClusterMembership.ready`, which waits until enough nodes are alive. */
export class Readiness {
  readonly #options: ReadinessOptions;
  readonly #pendingWaits = new Set<Deferred<void>>();

  constructor(options: ReadinessOptions) {
    this.#options = options;
  }

  /**
   * Resolves when at least `minNodes` nodes are alive.
   * @throws RpcError `DEADLINE_EXCEEDED` with the number of nodes that are alive,
   * `INVALID_ARGUMENT` for a wrong option.
   */
  async wait(options: ReadyOptions): Promise<void> {
    expectNames('', options, { minNodes: true, timeoutMs: true });
    const { minNodes, timeoutMs = 30_000 } = options;
    expectInteger('minNodes', minNodes, 1);
    expectInteger('timeoutMs', timeoutMs, 1);
    const { clock, hub, countAlive } = this.#options;
    if (countAlive() >= minNodes) return;
    const whenReady = new Deferred<void>();
    const checkReadiness = (): void => {
      if (countAlive() >= minNodes) whenReady.resolve();
    };
    const unsubscribe = hub.subscribe(checkReadiness, { coalesceMs: 0 });
    this.#pendingWaits.add(whenReady);
    try {
      if ((await waitFor(whenReady.promise, { clock, ms: timeoutMs })) === 'timeout')
        throw this.#timeoutError(minNodes, timeoutMs);
    } finally {
      this.#pendingWaits.delete(whenReady);
      unsubscribe();
    }
  }

  close(error: RpcError): void {
    for (const pendingWait of this.#pendingWaits) pendingWait.reject(error);
  }

  #timeoutError(minNodes: number, timeoutMs: number): RpcError {
    const aliveCount = this.#options.countAlive();
    const seedFailures = this.#options.seedFailures();
    const seedSummary = seedFailures.length === 0 ? 'no seed has failed' : seedFailures.join('; ');
    return new RpcError(
      'DEADLINE_EXCEEDED',
      `Only ${aliveCount} of ${minNodes} nodes ${aliveCount === 1 ? 'is' : 'are'} alive after ${timeoutMs} ms, including this one (${seedSummary}). Check that the other nodes run and use the same seeds`,
    );
  }
}
