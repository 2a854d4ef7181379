// Jobs are calls that wait in Redis. This file has the public class, which wires the parts:
//
// - Storage: `job-script.lua` has the states and every rule that changes a job. `JobStore` has a
//   typed method for each of its operations, and `JobRedis` carries them.
// - Callers: `JobSubmitter` creates jobs, `JobStatuses` reads them, `JobWatchers` follows them, and
//   `job-access.ts` decides who sees them. `job-routes.ts` offers the same methods to an HTTP
//   gateway.
// - Running: `JobRunner` takes tickets from BullMQ, and takes over from dead runners. A `JobRun`
//   calls a worker, and `job-ending.ts` decides whether a job runs again.
// - Afterwards: `EndReporter` calls `onEnd`, and `JobUpkeep` cleans up.
// - Monitoring: `JobSurveyor` reads the statistics, notices outages, and replaces lost tickets.
import { expectInteger, expectNames, expectText, invalidArgument } from '../base/errors/expect.ts';
import { RpcError } from '../base/errors/rpc-error.ts';
import { Deferred, waitFor } from '../base/util/wait.ts';
import type { AnyMethod } from '../codecs/layout/method.ts';
import type { Pool } from '../node/create-pool.ts';
import type { ClusterNode } from '../node/join-cluster.ts';
import { expectTimeoutMs } from '../rpc/calls/channel.ts';
import type { StreamSource } from '../rpc/streams/request-source.ts';
import type { Metadata } from '../rpc/wire/metadata.ts';
import { EndReporter } from './end-reporter.ts';
import { type Caller, type JobCallOptions, toCaller } from './job-access.ts';
import { removeFile } from './job-files.ts';
import {
  JOB_STATES,
  type JobEvent,
  type JobItem,
  type JobMethods,
  type JobParameters,
  type JobState,
  type JobStatus,
  type TakesFile,
} from './job-methods.ts';
import { type JobSettings, type JobsOptions, toJobSettings } from './job-options.ts';
import { JobRedis } from './job-redis.ts';
import { deriveMethods } from './job-routes.ts';
import { JobRunner } from './job-runner.ts';
import { JobStatuses } from './job-statuses.ts';
import { JobStore, missingJobError } from './job-store.ts';
import { JobSubmitter } from './job-submitter.ts';
import { JobSurveyor } from './job-surveyor.ts';
import { ticketIdOf } from './job-tickets.ts';
import { JobUpkeep } from './job-upkeep.ts';
import { closedError, JobWatchers, type WatchOptions } from './job-watchers.ts';
import { toStatus } from './stored-call.ts';

/** Ending a wait with `signal` or `timeoutMs` does not cancel the job. Default: no timeout. */
export interface JobWaitOptions extends JobCallOptions {
  readonly signal?: AbortSignal | undefined;
  readonly timeoutMs?: number | undefined;
}

/** The options of {@link Jobs.watch} and {@link Jobs.follow}. */
export interface JobWatchOptions extends JobWaitOptions {
  /** The index of the first item. Default 0. */
  readonly from?: number | undefined;
}

/** The options of {@link Jobs.list}. */
export interface JobListOptions extends JobCallOptions {
  /** Lists only the jobs in this state. */
  readonly state?: JobState | undefined;
  /** The id of the last job of the previous page. */
  readonly after?: string | undefined;
}

/** The options of {@link Jobs.submit}. The handler gets `user` and `metadata` in its context. */
export type JobSubmitOptions<TMethod, TLabel = string> = JobCallOptions & {
  /** While the job is kept, a submission with the same key returns it instead of a new job. */
  readonly key?: string | undefined;
  /** Plain data of at most 1,024 bytes, such as a file's name, that every status of the job has. */
  readonly label?: TLabel | undefined;
  readonly metadata?: Metadata | undefined;
  /** If it aborts before the job is sent to Redis, no job is created. It cancels no stored job. */
  readonly signal?: AbortSignal | undefined;
} & (TakesFile<TMethod> extends true ? { readonly file: StreamSource<Uint8Array> } : { readonly file?: never });

/**
 * Runs the calls of one method as jobs, which outlive their caller and this process. `TLabel` is the
 * type of their labels, and `TDetails` that of the service's own error.
 *
 * @example
 * const jobs = new Jobs(node, speechMethods.transcribe, { redis, files: '/mnt/uploads' });
 * gateway.routes('/api/speech', jobs.methods, { submit: true, status: true, watch: true });
 */
export class Jobs<TMethod extends AnyMethod, TLabel = string, TDetails = unknown> implements AsyncDisposable {
  /** For `gateway.routes`. These routes call this object instead of the gateway's target. */
  readonly methods: JobMethods<TMethod, TLabel, TDetails>;
  readonly #settings: JobSettings;
  readonly #redis: JobRedis;
  readonly #store: JobStore;
  readonly #submitter: JobSubmitter;
  readonly #statuses: JobStatuses;
  readonly #watchers: JobWatchers;
  readonly #runner: JobRunner | undefined;
  readonly #endReporter: EndReporter | undefined;
  readonly #surveyor: JobSurveyor;
  readonly #upkeep: JobUpkeep;
  /** The calls of this object's methods that `close` must wait for. */
  readonly #calls = new Set<Promise<unknown>>();
  /** From then on, `close` waits only for the runner to hand its jobs back. */
  readonly #endOfGrace = new Deferred<void>();
  #draining: Promise<unknown> | undefined;
  #closing: Promise<void> | undefined;

  /** @throws RpcError `INVALID_ARGUMENT`, or `FAILED_PRECONDITION` without `bullmq` and `ioredis` */
  constructor(target: ClusterNode | Pool, method: TMethod, options: JobsOptions<TMethod, TLabel>) {
    if (typeof target?.workers?.channel !== 'function') throw invalidArgument('target', 'a node or a pool', target);
    const settings = toJobSettings(target.workers, method, options as never);
    this.#settings = settings;
    // This throws for a node that is closing, so it precedes the connections.
    if ('server' in target) this.#closeWith(target);
    this.methods = deriveMethods(this as never, settings) as never;

    const redis = new JobRedis(settings);
    const store = new JobStore(settings, redis);
    this.#redis = redis;
    this.#store = store;
    this.#submitter = new JobSubmitter(settings, store, redis);
    this.#statuses = new JobStatuses(settings, store);
    this.#watchers = new JobWatchers(settings, store, redis);
    this.#runner = settings.runs ? new JobRunner(settings, store, redis.queue) : undefined;
    this.#endReporter = settings.onEnd && new EndReporter(settings, store);
    this.#surveyor = new JobSurveyor(settings, store, redis);
    const onPoolClosed = (): void => void this.close();
    this.#upkeep = new JobUpkeep(settings, { store, surveyor: this.#surveyor, runner: this.#runner, onPoolClosed });
    this.#upkeep.start();
  }

  /**
   * Stores a job. It resolves when Redis has the job, and the file is on the disk.
   * @throws RpcError `ALREADY_EXISTS` if the key was used for another request or file, or by another
   * user; `UNKNOWN` if there is no key, and Redis has not said whether it has stored the job
   */
  submit(
    request: JobParameters<TMethod>,
    options: JobSubmitOptions<TMethod, TLabel>,
  ): Promise<JobStatus<TLabel, JobItem<TMethod>, TDetails>> {
    return this.#track(options, async (caller) => toStatus(await this.#submitter.submit(request, options, caller)));
  }

  /**
   * Returns the job's state, position, label and times, and its progress or its error.
   * @throws RpcError `NOT_FOUND` for a job that is unknown, has expired, or is not the caller's
   */
  status(id: string, options: JobCallOptions): Promise<JobStatus<TLabel, JobItem<TMethod>, TDetails>> {
    return this.#track(options, async (caller) => this.#statuses.read(toId(id), caller));
  }

  /**
   * Yields the job's items from the index `from`, as the method itself would, and throws the job's
   * error. A method that returns no stream has one item. Leaving the loop does not cancel the job.
   */
  async *watch(id: string, options: JobWatchOptions): AsyncGenerator<JobItem<TMethod>, void> {
    const watchOptions = this.#toWatchOptions(options, firstIndexOf(options));
    yield* this.#watchers.watch(toId(id), watchOptions);
  }

  /**
   * Yields all that a page shows of a job: its items, and its status at first and after each change
   * of state or position. The final status comes last. A failed job's error is thrown after it.
   */
  async *follow(id: string, options: JobWatchOptions): AsyncGenerator<JobEvent<TMethod, TLabel, TDetails>, void> {
    const watchOptions = this.#toWatchOptions(options, firstIndexOf(options));
    yield* this.#watchers.follow(toId(id), watchOptions);
  }

  /** Waits for the job's end, and returns its result, or the last item of its stream. */
  async result(id: string, options: JobWaitOptions): Promise<JobItem<TMethod>> {
    expectNames('', options ?? {}, WAIT_OPTIONS);
    const watchOptions = this.#toWatchOptions(options, 'result');
    for await (const item of this.#watchers.watch(toId(id), watchOptions)) return item;
    throw new RpcError('OUT_OF_RANGE', 'The job has succeeded, but its stream had no item');
  }

  /** Cancels a job unless it has ended. Its handler's signal aborts within about a second. */
  cancel(id: string, options: JobCallOptions): Promise<JobStatus<TLabel, JobItem<TMethod>, TDetails>> {
    return this.#track(options, async (caller) => {
      const job = await this.#store.cancel(toId(id), caller);
      // A ticket that stays behind does nothing when its turn comes.
      await this.#redis.queue.remove(ticketIdOf(job)).catch(() => undefined);
      if (!job.keepsCall) await removeFile(this.#settings.folder, job.file);
      return toStatus(job);
    });
  }

  /**
   * Submits the request and the file of a failed job as a new job of the same user. A second call
   * returns the same new job.
   * @throws RpcError `FAILED_PRECONDITION` unless the job has failed at a runner with `keepFailed`
   */
  retry(id: string, options: JobCallOptions): Promise<JobStatus<TLabel, JobItem<TMethod>, TDetails>> {
    return this.#track(options, async (caller) => toStatus(await this.#submitter.retry(toId(id), options, caller)));
  }

  /**
   * Erases a job that has ended, with its request, result, user and upload, and returns its last
   * status. The job disappears at once. If `onEnd` has not had it yet, Redis keeps it until then.
   * @throws RpcError `FAILED_PRECONDITION` for a job that is waiting or running
   */
  remove(id: string, options: JobCallOptions): Promise<JobStatus<TLabel, JobItem<TMethod>, TDetails>> {
    return this.#track(options, async (caller) => {
      const job = await this.#store.remove(toId(id), caller);
      await removeFile(this.#settings.folder, job.file);
      return toStatus(job);
    });
  }

  /** Returns the newest 100 jobs that the caller sees, or the 100 that follow the job `after`. */
  list(options: JobListOptions): Promise<JobStatus<TLabel, JobItem<TMethod>, TDetails>[]> {
    return this.#track(options, async (caller) => {
      expectNames('', options, { tenant: true, user: true, state: true, after: true });
      const { state } = options;
      if (state !== undefined && !JOB_STATES.includes(state)) {
        throw invalidArgument('state', `one of ${JOB_STATES.join(', ')}`, state);
      }
      const after = options.after === undefined ? undefined : toId(options.after);
      return this.#statuses.list(caller, { state, after });
    });
  }

  /** Takes no more jobs, ends the watchers, and waits for running jobs. A closing node does this. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  /** Calls `close()` at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** The jobs drain when a node's shutdown begins, and close after the node's last call. */
  #closeWith(node: ClusterNode): void {
    node.server.addCloseTask(`the jobs of ${this.#settings.method.name}`, async () => {
      await Promise.allSettled([this.#drain(), ...this.#calls]);
      // A program can close only the server, and the node's final tasks then never run.
      if (!node.isClosing) await this.close();
    });
    node.finalTasks.push(async () => {
      this.#endOfGrace.resolve();
      await waitFor(this.close(), { clock: this.#settings.host.runtime.clock, ms: MAX_HAND_BACK_MS });
    });
  }

  /** Stops running jobs and waiting for them. A node's last requests can still submit, read and cancel. */
  #drain(): Promise<unknown> {
    this.#upkeep.close();
    this.#surveyor.close();
    this.#watchers.drain();
    this.#draining ??= Promise.allSettled([this.#runner?.close(), this.#endReporter?.close()]);
    return this.#draining;
  }

  async #close(): Promise<void> {
    this.#submitter.close();
    this.#watchers.close();
    const callsEnded = Promise.race([Promise.allSettled(this.#calls), this.#endOfGrace.promise]);
    await Promise.all([this.#drain(), callsEnded]);
    await this.#redis.close();
  }

  #toWatchOptions<const TFrom extends WatchOptions['from']>(
    options: JobWaitOptions,
    from: TFrom,
  ): WatchOptions & { from: TFrom } {
    const caller = toCaller(options, this.#settings.seesAllJobs);
    const { signal, timeoutMs = 0 } = options;
    return { caller, from, signal, timeoutMs: expectTimeoutMs('timeoutMs', timeoutMs) };
  }

  /** Runs the task of a method for its caller, and lets `close` wait for it. */
  async #track<T>(options: JobCallOptions, task: (caller: Caller) => Promise<T>): Promise<T> {
    if (this.#closing !== undefined) throw closedError();
    const call = task(toCaller(options, this.#settings.seesAllJobs));
    this.#calls.add(call);
    try {
      return await call;
    } catch (error) {
      throw RpcError.from(error);
    } finally {
      this.#calls.delete(call);
    }
  }
}

function firstIndexOf(options: JobWatchOptions): number {
  const from = options?.from ?? 0;
  expectNames('', { ...options, from }, { ...WAIT_OPTIONS, from: true });
  expectInteger('from', from, 0);
  return from;
}

/** A text that no job could have as its id never reaches Redis. */
function toId(id: string): string {
  expectText('id', id);
  if (/^[\da-f]{32}$/u.test(id)) return id;
  throw missingJobError();
}

/** The time in which Redis answers a command, or counts as down. */
const MAX_HAND_BACK_MS = 5_000;
const WAIT_OPTIONS = { tenant: true, user: true, signal: true, timeoutMs: true };
