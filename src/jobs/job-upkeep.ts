// The periodic work of a process with jobs: it lets the runner follow the pool, and removes the
// uploads that no job needs.
import { streamsRequests } from '../rpc/streams/iteration.ts';
import { removeOrphans } from './job-files.ts';
import type { JobSettings } from './job-options.ts';
import type { JobRunner } from './job-runner.ts';
import type { JobStore } from './job-store.ts';
import type { JobSurveyor } from './job-surveyor.ts';

export interface UpkeepParts {
  readonly store: JobStore;
  readonly surveyor: JobSurveyor;
  readonly runner: JobRunner | undefined;
  /** Called once if the pool has closed. A `createPool` client has no other way to say so. */
  onPoolClosed(): void;
}

export class JobUpkeep {
  readonly #settings: JobSettings;
  readonly #parts: UpkeepParts;
  #isFollowingPool = false;
  #sweptAt = Number.NEGATIVE_INFINITY;
  #timer: NodeJS.Timeout | undefined;
  #isClosed = false;

  constructor(settings: JobSettings, parts: UpkeepParts) {
    this.#settings = settings;
    this.#parts = parts;
  }

  start(): void {
    void this.#tick();
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer);
  }

  /** Never waits for Redis, because a pool must also report that Redis does not respond. */
  async #tick(): Promise<void> {
    const { workers, method } = this.#settings;
    if (workers.isClosed) {
      this.#parts.onPoolClosed();
      return;
    }
    // A pool lists its workers, and reports demand, only while it is in use.
    await workers.withWorkers(method.name, { timeoutMs: TICK_MS }, async () => undefined).catch(() => undefined);
    if (this.#isClosed) return;
    void this.#followPool();
    if (this.#parts.surveyor.isRedisUp) this.#sweepUploads();
    this.#timer = setTimeout(() => void this.#tick(), TICK_MS);
  }

  /** Ignores failures, because the connection logs them, and the next tick tries again. */
  async #followPool(): Promise<void> {
    if (this.#isFollowingPool) return;
    this.#isFollowingPool = true;
    await this.#parts.runner?.followPool().catch(() => undefined);
    this.#isFollowingPool = false;
  }

  #sweepUploads(): void {
    const { method, host, folder } = this.#settings;
    const now = host.runtime.clock.now();
    if (!streamsRequests(method) || now - this.#sweptAt <= SWEEP_MS) return;
    this.#sweptAt = now;
    removeOrphans(folder, (id, name) => this.#parts.store.needsFile(id, name)).catch(() => undefined);
  }
}

const TICK_MS = 500;
const SWEEP_MS = 600_000;
