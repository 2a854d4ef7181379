// Asks Redis for the state of the queue twice a second. That tells every process whether Redis
// works. One process holds a lease, and only it gets the statistics and replaces lost tickets.
import { randomUUID } from 'node:crypto';
import type { JobSurvey } from '../rpc/meters/job-meters.ts';
import { type JobQueueStats, MAX_OUTAGE_LENGTH } from '../rpc/meters/job-stats.ts';
import { serviceOf } from '../rpc/services/reflection.ts';
import type { JobSettings } from './job-options.ts';
import type { JobRedis } from './job-redis.ts';
import type { JobStore, QueueSurvey, TenantSums } from './job-store.ts';

export class JobSurveyor {
  readonly #settings: JobSettings;
  readonly #store: JobStore;
  readonly #redis: JobRedis;
  readonly #id = randomUUID();
  readonly #timer = setInterval(() => this.#tick(), TICK_MS);
  /** For how many ticks the current survey has been running. Undefined between two surveys. */
  #pendingTicks: number | undefined;
  #health: Pick<JobSurvey, 'status' | 'outage'> = { status: 'unknown' };
  #latest: Result | undefined;
  #lastHeadTicketId: string | undefined;
  #lastOtherLease: string | undefined;
  /** The sums of the scan of all tenants that is under way, and of the last complete one. */
  #partialSums = NEW_SCAN;
  #completeSums: TenantSums | undefined;

  constructor(settings: JobSettings, store: JobStore, redis: JobRedis) {
    this.#settings = settings;
    this.#store = store;
    this.#redis = redis;
    settings.host.meters.serviceMeters.jobs.surveys.add(this.#read);
    this.#tick();
  }

  get isRedisUp(): boolean {
    return this.#health.status === 'up';
  }

  close(): void {
    clearInterval(this.#timer);
    this.#settings.host.meters.serviceMeters.jobs.surveys.delete(this.#read);
  }

  readonly #read = (): JobSurvey => {
    const { method, host } = this.#settings;
    const latest = this.#latest;
    const isFresh = latest !== undefined && host.runtime.clock.now() - latest.askedAt <= FRESH_MS;
    return { service: serviceOf(method.name), method: method.name, ...this.#health, ...(isFresh && latest.stats) };
  };

  /** Counts ticks instead of reading the clock, so that a blocked event loop is not an outage. */
  #tick(): void {
    if (this.#pendingTicks === undefined) {
      void this.#survey();
      return;
    }
    this.#pendingTicks++;
    if (this.#pendingTicks === MAX_PENDING_TICKS) this.#recordOutage('does not respond');
  }

  async #survey(): Promise<void> {
    const askedAt = this.#settings.host.runtime.clock.now();
    this.#pendingTicks = 0;
    try {
      const reply = await this.#store.survey(this.#id, this.#partialSums.cursor);
      this.#health = { status: 'up' };
      if (reply.kind === 'other') {
        this.#recordOtherLease(reply.lease, askedAt);
      } else {
        this.#recordSurvey(reply, askedAt);
        // The next survey tries again.
        await this.#replaceLostTickets(reply).catch(() => undefined);
      }
    } catch (error) {
      this.#recordOutage(this.#redis.describeFailure(error));
    } finally {
      this.#pendingTicks = undefined;
    }
  }

  #recordOutage(problem: string): void {
    const address = this.#redis.address.slice(0, MAX_OUTAGE_LENGTH / 2);
    this.#health = { status: 'down', outage: `Redis at ${address} ${problem}` };
    this.#latest = undefined;
    this.#lastOtherLease = undefined;
    this.#forgetScan();
  }

  /**
   * This process adds no jobs to the demand if another one reports them. Only a renewed lease shows
   * that, because the lease could also be that of this process before its restart.
   */
  #recordOtherLease(lease: string, askedAt: number): void {
    const isRenewed = this.#lastOtherLease !== undefined && lease !== this.#lastOtherLease;
    if (isRenewed) this.#latest = { askedAt, stats: { demand: { waiting: 0, longestWaitMs: 0 } } };
    this.#lastOtherLease = lease;
    this.#forgetScan();
  }

  #recordSurvey(survey: QueueSurvey, askedAt: number): void {
    this.#continueScan(survey.tenants);
    const demand = { waiting: survey.length, longestWaitMs: survey.headAgeMs };
    const queue = this.#completeSums && toQueueStats(survey, this.#completeSums);
    this.#latest = { askedAt, stats: { demand, ...(queue && { queue }) } };
    this.#lastOtherLease = undefined;
  }

  /** A survey adds up about 1,000 tenants, so that Redis is not blocked if there are more. */
  #continueScan({ cursor, held, running }: TenantSums): void {
    const sums = { cursor, held: this.#partialSums.held + held, running: this.#partialSums.running + running };
    const isComplete = cursor === NEW_SCAN.cursor;
    if (isComplete) this.#completeSums = sums;
    this.#partialSums = isComplete ? NEW_SCAN : sums;
  }

  #forgetScan(): void {
    this.#partialSums = NEW_SCAN;
    this.#completeSums = undefined;
  }

  /** A job without a ticket never starts, so sooner or later it stays at the head of the queue. */
  async #replaceLostTickets({ headTicketId }: QueueSurvey): Promise<void> {
    const isStuck = headTicketId !== undefined && headTicketId === this.#lastHeadTicketId;
    this.#lastHeadTicketId = headTicketId;
    if (isStuck && (await this.#redis.queue.getJobState(headTicketId)) === 'unknown') await this.#store.repairTickets();
  }
}

interface Result {
  readonly askedAt: number;
  readonly stats: Pick<JobSurvey, 'demand' | 'queue'>;
}

function toQueueStats(survey: QueueSurvey, { held, running }: TenantSums): JobQueueStats {
  const { length, paused, headAgeMs, unreportedEnds, endsLastHour } = survey;
  return {
    waiting: length - paused + held,
    paused,
    running,
    longestWaitMs: headAgeMs,
    unreportedEnds,
    succeededLastHour: endsLastHour.succeeded,
    failedLastHour: endsLastHour.failed,
    cancelledLastHour: endsLastHour.cancelled,
  };
}

const NEW_SCAN: TenantSums = { cursor: '0', held: 0, running: 0 };
const TICK_MS = 500;
const MAX_PENDING_TICKS = 4;
/** As long as the lease of `job-script.lua`, after which another process may report the jobs. */
const FRESH_MS = 2_000;
