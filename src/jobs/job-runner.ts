// Takes tickets from BullMQ, and runs their jobs.
//
// This file also takes over from a dead runner. BullMQ gives a ticket whose lease has expired to any
// runner of the method. But leases also expire during an outage of Redis, so that proves no death.
// A job's record therefore names its owner, who writes a heartbeat. The runner that now has the
// ticket asks again and again, and Redis gives it the job once the owner has been silent for long
// enough. That counts as a loss, unless the owner had announced its shutdown. `job-ending.ts` then
// decides whether the job may run again.
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Job, Queue, Worker } from 'bullmq';
import type { Redis } from 'ioredis';
import { RpcError } from '../base/errors/rpc-error.ts';
import { assertNever } from '../base/util/assert-never.ts';
import type { AnyMethod } from '../codecs/layout/method.ts';
import type { JobSettings } from './job-options.ts';
import type { StartedJob } from './job-record.ts';
import { persist } from './job-redis.ts';
import { HEARTBEAT_MS, JobRun } from './job-run.ts';
import type { JobStore, StartReply } from './job-store.ts';
import { fromBullJob, type Ticket } from './job-tickets.ts';
import { PoolView, UNLIMITED } from './pool-view.ts';
import { connect, disconnect } from './redis-connection.ts';
import { toRawMethod } from './stored-call.ts';

export class JobRunner {
  readonly #settings: JobSettings;
  readonly #store: JobStore;
  readonly #queue: Queue;
  readonly #pool: PoolView;
  readonly #rawMethod: AnyMethod;
  readonly #connection: Redis;
  readonly #bullWorker: Worker<string>;
  readonly #ticketsInWork = new Set<Promise<TicketFate>>();
  readonly #runs = new Set<JobRun>();
  readonly #id = randomBytes(9).toString('base64url');
  #runCount = 0;
  #heldTickets = 0;
  /** The tickets that this runner has held since the last call of {@link followPool}. */
  #recentTickets = 0;
  #isClosing = false;

  constructor(settings: JobSettings, store: JobStore, queue: Queue) {
    const { packages, redis, method, prefix, log } = settings;
    this.#settings = settings;
    this.#store = store;
    this.#queue = queue;
    this.#pool = new PoolView(settings.workers, method.name);
    this.#rawMethod = toRawMethod(method);
    this.#connection = connect(packages, redis, { maxRetriesPerRequest: null, socketTimeout: SOCKET_TIMEOUT_MS });
    // The store's connection logs outages.
    this.#connection.on('error', () => undefined);
    const processTicket = (bullJob: Job<string>, token?: string): Promise<void> => this.#hold(bullJob, token);
    const options = { ...BULL_WORKER_OPTIONS, connection: this.#connection, prefix };
    this.#bullWorker = new packages.Worker(method.name, processTicket, options);
    this.#bullWorker.on('error', (error) => log('warn', 'BullMQ has failed', { error: error.message }));
  }

  /** All runners together take only as many jobs as the pool has slots. The rest stay in Redis. */
  async followPool(): Promise<void> {
    this.#bullWorker.concurrency = this.#recentTickets + TICKETS_AHEAD;
    this.#recentTickets = this.#heldTickets;
    this.#pool.refresh();
    const { slots } = this.#pool;
    const current = await this.#queue.getGlobalConcurrency();
    // A runner without workers still takes tickets, because it must take over interrupted jobs. It
    // leaves the limit to the runners that see workers.
    const wanted = slots || current || 1;
    if (wanted !== current) await this.#queue.setGlobalConcurrency(wanted);
    // If BullMQ's loop fails, the next call starts it again.
    if (!this.#bullWorker.isRunning() && !this.#isClosing) this.#bullWorker.run().catch(() => undefined);
  }

  /** Takes no more jobs, hands back those that wait for a slot, and waits for the running ones. */
  async close(): Promise<void> {
    this.#isClosing = true;
    for (const run of this.#runs) run.handBackWhenWaiting();
    await this.#bullWorker.pause(true);
    while (this.#ticketsInWork.size > 0) await Promise.all(this.#ticketsInWork);
    // BullMQ would wait for ever for a Redis that is down.
    const isForced = this.#connection.status !== 'ready';
    await Promise.race([this.#bullWorker.close(isForced), sleep(BULL_CLOSE_MS, undefined, { ref: false })]);
    disconnect(this.#connection);
  }

  /**
   * Only `followPool` lowers BullMQ's concurrency. If it fell with each job's end, BullMQ would not
   * fetch the next ticket together with a completion, and short jobs would wait for more round
   * trips.
   */
  #hold(bullJob: Job<string>, token: string | undefined): Promise<void> {
    this.#heldTickets++;
    this.#recentTickets++;
    this.#bullWorker.concurrency = Math.max(this.#bullWorker.concurrency, this.#recentTickets + TICKETS_AHEAD);
    return this.#process(bullJob, token).finally(() => {
      this.#heldTickets--;
    });
  }

  /** A ticket is never failed, because its job would then stay open for ever. */
  async #process(bullJob: Job<string>, token: string | undefined): Promise<void> {
    const work = this.#useTicket(fromBullJob(bullJob)).catch((error): TicketFate => {
      this.#settings.log('warn', 'a job could not be started', { error: RpcError.from(error).message });
      return 'returned';
    });
    this.#ticketsInWork.add(work);
    const fate = await work;
    this.#ticketsInWork.delete(work);
    if (fate === 'used') return;
    await this.#slowDown();
    // If this fails, the lease expires, which returns the ticket too.
    await bullJob.moveToWait(token).catch(() => undefined);
    throw new this.#settings.packages.WaitingError();
  }

  async #useTicket(ticket: Ticket): Promise<TicketFate> {
    const owner = `${this.#id}:${this.#runCount++}`;
    const takeover: Takeover = { sightings: 0, member: '' };
    while (!this.#isClosing) {
      const reply = await this.#claim(ticket, owner, takeover);
      switch (reply.kind) {
        case 'started':
          return this.#runJob(reply.job);
        case 'gone':
          return 'used';
        case 'later':
          return 'returned';
        case 'busy':
          takeover.sightings++;
          takeover.member = reply.member;
          await sleep(HEARTBEAT_MS);
          break;
        default:
          return assertNever(reply, 'reply of Redis');
      }
    }
    return 'returned';
  }

  /** Asks Redis for the job, and keeps asking during an outage. */
  #claim(ticket: Ticket, owner: string, takeover: Takeover): Promise<StartReply> {
    const start = (): Promise<StartReply> => {
      const cap = this.#isClosing ? 0 : this.#pool.capOf(JSON.parse(ticket.tenant));
      const silenceMs = this.#silenceBeforeTakeover(takeover);
      return this.#store.start(ticket, { owner, member: this.#pool.localMember, cap, silenceMs });
    };
    return persist(start, () => {
      // After an outage, the owner needs a moment to reconnect.
      takeover.sightings = 0;
      return !this.#isClosing;
    });
  }

  #silenceBeforeTakeover({ sightings, member }: Takeover): number {
    if (sightings < MIN_SIGHTINGS) return UNLIMITED;
    return this.#pool.hasLeft(member) ? SILENCE_AFTER_LEAVING_MS : SILENCE_OF_MEMBER_MS;
  }

  async #runJob(job: StartedJob): Promise<TicketFate> {
    const canCall = this.#pool.slots > 0 && !this.#isClosing;
    const hasWorkers = (): boolean => this.#pool.hasWorkers();
    const destination = { rawMethod: this.#rawMethod, loneNodeId: this.#pool.loneNodeId, hasWorkers };
    const run = new JobRun(this.#settings, this.#store, job);
    this.#runs.add(run);
    const ownership = await run.run(canCall ? destination : undefined);
    this.#runs.delete(run);
    if (ownership === 'requeued') await this.#slowDown();
    // The job may have no other ticket, and would then stay open if its new owner died too.
    return ownership === 'moved' ? 'returned' : 'used';
  }

  /** Keeps a job that cannot start, or that the workers refuse, from circling at full speed. */
  async #slowDown(): Promise<void> {
    if (!this.#isClosing) await sleep(HEARTBEAT_MS);
  }
}

/** A `used` ticket is removed. A `returned` one goes back to BullMQ, which hands it out again. */
type TicketFate = 'used' | 'returned';

/** What a runner has seen of the run that owns its ticket's job. */
interface Takeover {
  /** How often Redis has replied that the job is busy, since the last outage. */
  sightings: number;
  /** The owner's runner, as a member of the cluster. */
  member: string;
}

const MIN_SIGHTINGS = 3;
/** The silence before a takeover, if the owner's runner has left the cluster or has failed. */
const SILENCE_AFTER_LEAVING_MS = 2_000;
/** The same if it is still a member, or if either runner is a `createPool` client. */
const SILENCE_OF_MEMBER_MS = 10_000;
/** Ends a connection to a Redis that has vanished. BullMQ blocks for up to 10 s in one command. */
const SOCKET_TIMEOUT_MS = 12_000;
const BULL_CLOSE_MS = 5_000;
/**
 * BullMQ fetches tickets one by one until its concurrency is reached, and only then hands them over
 * and renews their leases. If that takes longer than a lease, it fetches the same ones for ever. So
 * its concurrency stays just above the number of tickets that this runner has held in the last
 * half second. A loop of fetches hands over none, so it lowers that number and ends itself.
 */
const TICKETS_AHEAD = 4;

const BULL_WORKER_OPTIONS = {
  // The lease is short, because its expiry alone interrupts no job.
  lockDuration: 2_000,
  stalledInterval: 1_000,
  maxStalledCount: UNLIMITED,
  // `followPool` starts the worker, and sets the limit that all runners share.
  autorun: false,
  concurrency: TICKETS_AHEAD,
  drainDelay: 1,
  runRetryDelay: 500,
  skipVersionCheck: true,
};
