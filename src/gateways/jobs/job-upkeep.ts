// The periodic work of a process with jobs: it lets the runner follow the pool, reports the waiting
// jobs to the metrics, replaces lost tickets, and removes the uploads that no job needs.
import { randomUUID } from 'node:crypto';
import type { Queue } from 'bullmq';
import type { WaitingStats } from '../../rpc/meters/service-meter.ts';
import { serviceOf } from '../../rpc/reflection.ts';
import { streamsRequests } from '../../rpc/streams/iteration.ts';
import { removeOrphans } from './job-files.ts';
import type { JobSettings } from './job-options.ts';
import type { JobRunner } from './job-runner.ts';
import type { JobStore } from './job-store.ts';

export interface UpkeepParts {
  readonly store: JobStore;
  readonly queue: Queue;
  readonly runner: JobRunner | undefined;
  /** Called once if the pool has closed. A `createPool` client has no other way to say so. */
  onPoolClosed(): void;
}

export class JobUpkeep {
  readonly #settings: JobSettings;
  readonly #parts: UpkeepParts;
  readonly #surveyorId = randomUUID();
  #lastHeadTicketId: string | undefined;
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
    this.#settings.host.meters.serviceMeters.queues.delete(this);
  }

  /** Ignores failures, because the connection logs them, and the next tick tries again. */
  async #tick(): Promise<void> {
    const { workers, method, host } = this.#settings;
    if (workers.isClosed) {
      this.#parts.onPoolClosed();
      return;
    }
    // A pool lists its workers, and reports demand, only while it is in use.
    await workers.withWorkers(method.name, { timeoutMs: TICK_MS }, async () => undefined).catch(() => undefined);
    const [survey] = await Promise.allSettled([this.#surveyQueue(), this.#parts.runner?.followPool()]);
    if (this.#isClosed) return;
    const stats = survey.status === 'fulfilled' ? survey.value : undefined;
    host.meters.serviceMeters.queues.set(this, { name: serviceOf(method.name), ...stats });
    if (stats !== undefined) this.#sweepUploads();
    this.#timer = setTimeout(() => void this.#tick(), TICK_MS);
  }

  /** Returns the waiting jobs that this process must report, and replaces lost tickets. */
  async #surveyQueue(): Promise<WaitingStats> {
    const { store, queue } = this.#parts;
    const survey = await store.survey(this.#surveyorId);
    const previousHead = this.#lastHeadTicketId;
    this.#lastHeadTicketId = survey?.headTicketId;
    if (survey === undefined) return { waiting: 0, longestWaitMs: 0 };
    // A job without a ticket never starts, so sooner or later it stays at the head of the queue.
    const isStuck = survey.headTicketId === previousHead;
    if (isStuck && (await queue.getJobState(survey.headTicketId)) === 'unknown') {
      await store.repairTickets(this.#surveyorId);
    }
    return { waiting: survey.length, longestWaitMs: survey.headAgeMs };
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
