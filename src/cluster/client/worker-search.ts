import type { AsyncResource } from 'node:async_hooks';
import { RpcError } from '../../errors/rpc-error.ts';
import { abortError } from '../../rpc/outgoing-call.ts';
import { serviceOf } from '../../rpc/reflection.ts';
import type { CallTimes } from '../../workers/call-times.ts';
import type { CandidatePool } from '../../workers/candidates.ts';
import type { Worker } from '../../workers/worker.ts';
import type { NodeIds } from '../../workers/worker-health.ts';
import { type Attempt, meansMissing } from './attempt.ts';
import type { AttemptsContext, ClusterCall } from './call-attempts.ts';

interface SearchOptions {
  readonly startedAt: number;
  readonly deadlineAt: number;
  /** The caller's async context, in which a worker is chosen after a wait. */
  readonly scope: AsyncResource;
}

/**
 * Finds a worker for each attempt of one call: chooses one that can take it now, or waits in line for one. It remembers which workers were
 * tried, refused the call or were full. Whether there is another attempt is not decided here.
 */
export class WorkerSearch {
  readonly #context: AttemptsContext;
  readonly #call: ClusterCall;
  readonly #startedAt: number;
  readonly #deadlineAt: number;
  readonly #scope: AsyncResource;
  /** Workers that this round of attempts leaves out. */
  readonly #tried = new Set<string>();
  /**
   * Workers that refused the call without being full. They are never chosen before `#refusedUntil`: a refusal may take no time, and the
   * call would spin.
   */
  #refusers: ReadonlySet<string> = NO_WORKERS;
  #refusedUntil = 0;
  /** Workers that were full in this round. They may offer a slot and refuse the call again, so others go first. */
  #wereFull: Set<string> | undefined;
  #wasFull = false;
  /**
   * True once every worker has refused the call. It then waits until one reports free capacity: a report that finds no call waiting is
   * lost.
   */
  #awaitsOffer = false;
  /** Since when no worker takes the call. */
  #stuckSince: number | undefined;
  #workerPool: CandidatePool | undefined;
  #waitsApart = false;
  #lastError: RpcError | undefined;

  constructor(context: AttemptsContext, call: ClusterCall, { startedAt, deadlineAt, scope }: SearchOptions) {
    this.#context = context;
    this.#call = call;
    this.#startedAt = startedAt;
    this.#deadlineAt = deadlineAt;
    this.#scope = scope;
  }

  /** Whether the last attempt met a full worker. */
  get wasFull(): boolean {
    return this.#wasFull;
  }

  /** A worker that can take the call now, if no other call was there first. */
  findNow(): Worker | undefined {
    return this.#awaitsOffer || this.mustLineUp() ? undefined : this.choose();
  }

  /**
   * Waits for a worker that has capacity, joins, recovers or can be reached again. `beginAt` must take its slot at once, before the next
   * waiting call looks. `wasTaken` says whether a handler may have received the call.
   * @throws RpcError when there was none in time.
   */
  async wait(beginAt: (worker: Worker) => Attempt, wasTaken: boolean): Promise<Attempt> {
    const { runtime, waiting, capacities } = this.#context;
    const { options, method } = this.#call;
    const { signal, priority = 0, tenant = '' } = options;
    const isBack = this.#lastError !== undefined || this.#call.resumption?.hasBegun === true || Boolean(this.#call.resumption?.silent.size);
    const begin = (): Attempt | undefined =>
      this.#scope.runInAsyncScope(() => {
        const worker = this.#chooseInTime();
        return worker && beginAt(worker);
      });
    const slackMs = (): number => this.#slackMs();
    const isLate = (): boolean => runtime.clock.now() - this.#startedAt > slackMs();
    const home = { isHomeFull: this.#homeCheck(), maxPassed: PASSED_PER_WORKER * this.#candidates().healthy.length };
    const call = { pool: () => this.pool(), priority, tenant, isBack, startedAt: this.#startedAt, isLate, slackMs, begin, ...home };
    const moreMs = (): number => {
      const isBusy = this.#hasAbleWorker();
      if (isBusy) this.#stuckSince = undefined;
      return this.#nextWaitMs(isBusy);
    };
    const ms = this.#nextWaitMs(this.#hasAbleWorker());
    const endWait = this.#context.watch.beginWait(this.#call, wasTaken ? undefined : this.#startedAt);
    const leaveQueue = capacities.of(method.name).noteWaiting(priority);
    const attempt = await waiting.wait(call, { ms, moreMs, signal }).finally(() => {
      leaveQueue();
      endWait();
    });
    if (attempt !== undefined) return attempt;
    throw signal?.aborted ? abortError(method.name, signal) : this.#waitedInVain();
  }

  /** A worker that can take the call now, even if other calls wait. When all were tried, a new round begins. */
  choose(): Worker | undefined {
    const { registry, methodStats, runtime, connections, capacities } = this.#context;
    const { filter, options, method, resumption } = this.#call;
    const stats = methodStats.of(method);
    const now = runtime.clock.now();
    const { service, full, notOffering } = capacities.of(method.name);
    // A slow worker is better than a long wait.
    const spare = stats.slow.size > 0 && now - this.#startedAt > 2 * this.times().usualMs ? stats.slow : undefined;
    if (now >= this.#refusedUntil) this.#refusers = NO_WORKERS;
    const avoid = resumption && this.#avoidsSilent() ? [...stats.avoided(now), resumption.silent] : stats.avoided(now);
    const find = (...exclude: readonly NodeIds[]): Worker | undefined =>
      registry.findWorker(filter, {
        service,
        exclude,
        avoid,
        spare,
        affinity: options.affinity,
        full,
        last: (this.#awaitsOffer && notOffering) || this.#wereFull,
        errorRates: stats.errorRates,
      });
    const worker = find(...this.#unable(now), this.#tried, this.#refusers);
    if (worker !== undefined) return worker;
    this.#tried.clear();
    // No worker has the method, as far as known. One is asked again, because it may have got it since.
    const isMissing = !registry.hasWorker(filter, [stats.missing(now)]) && registry.hasWorker(filter, [connections.unreachable]);
    const unable = isMissing && stats.tryAskingAgain(now) ? [connections.unreachable] : this.#unable();
    return find(...unable, this.#refusers);
  }

  /** Whether a worker can take the call, now or when it has capacity. */
  hasWorker(): boolean {
    return this.#context.registry.hasWorker(this.#call.filter, this.#unable());
  }

  /** The same, among those that were not tried in this round. */
  hasUntriedWorker(): boolean {
    return this.#context.registry.hasWorker(this.#call.filter, [...this.#unable(), this.#tried]);
  }

  /** Leaves a worker out for the rest of this round. */
  noteTried({ nodeId }: Worker): void {
    this.#tried.add(nodeId);
  }

  /** An attempt has failed, or its worker has refused it. */
  noteFailure(attempt: Attempt, error: RpcError): void {
    // Do not exclude a full worker, or the call would fall back to an unhealthy one instead of waiting.
    if (attempt.isWorkerFull) this.#noteFull(attempt.worker);
    else this.#tried.add(attempt.worker.nodeId);
    this.#awaitsOffer &&= attempt.isWorkerFull;
    this.#wasFull = attempt.isWorkerFull;
    if (error.notTaken && !attempt.isWorkerFull) {
      this.#refusers = new Set(this.#refusers).add(attempt.worker.nodeId);
      this.#refusedUntil = this.#context.runtime.clock.now() + REFUSAL_PAUSE_MS;
    }
  }

  #noteFull({ nodeId }: Worker): void {
    const endsRound = this.#wereFull?.has(nodeId) === true;
    // Not twice in a row: an offer is no promise for a call of low priority.
    this.#awaitsOffer = endsRound && !this.#awaitsOffer;
    if (this.#wereFull === undefined || endsRound) this.#wereFull = new Set();
    this.#wereFull.add(nodeId);
  }

  /** The call goes on after this error, and fails with it if no other worker comes. */
  goOnAfter(error: RpcError): void {
    this.#lastError = error;
    if (!error.notTaken || this.#wasFull) this.#stuckSince = undefined;
  }

  /** No worker takes the call. Returns for how many milliseconds that has been so. */
  noteStuck(): number {
    const now = this.#context.runtime.clock.now();
    this.#stuckSince ??= now;
    return now - this.#stuckSince;
  }

  /** How long such calls take at these workers. */
  times(): CallTimes {
    const { registry, methodStats } = this.#context;
    return methodStats.of(this.#call.method).timesIn(registry.groupOf(this.#candidates()));
  }

  /** The workers that match the filter. */
  #candidates(): CandidatePool {
    this.#workerPool ??= this.#context.registry.poolOf(this.#call.filter);
    return this.#workerPool;
  }

  /** Whether other calls wait for the same workers already. */
  mustLineUp(): boolean {
    return this.#context.waiting.isAheadOf(this);
  }

  /** Where the call waits. One that passes up a worker must not hold up the others. */
  pool(): object {
    const { method, resumption } = this.#call;
    if (!resumption || !this.#avoidsSilent()) return this.#usualPool();
    return this.#context.capacities.of(method.name).poolIn(this.#usualPool(), JSON.stringify([...resumption.silent.keys()]));
  }

  /**
   * A call waits with those of its service that have the same workers, whatever their filters, or only with those of its method if some
   * workers can take the others and not this one.
   */
  #usualPool(): object {
    const { registry, capacities, methodStats, runtime } = this.#context;
    const { method } = this.#call;
    this.#waitsApart ||= methodStats.of(method).hasOwnTrouble(runtime.clock.now());
    return capacities.of(method.name).poolIn(registry.groupOf(this.#candidates()), this.#waitsApart ? method.name : '');
  }

  /** A slot can come free between the deadline and its timer. @throws RpcError then, so that the next call gets the slot. */
  #chooseInTime(): Worker | undefined {
    if (this.isOver()) throw this.#waitedInVain();
    return this.choose();
  }

  /** How long the call can wait before the rest of its time may be too short. */
  #slackMs(): number {
    // A resumed stream needs only a part of the usual time.
    const neededMs = this.#call.resumption?.hasBegun ? 0 : this.times().neededMs;
    return this.#deadlineAt - this.#startedAt - LATE_MARGIN * neededMs;
  }

  /** Only for a while: a worker that fell silent is better than none, if the others stay full. */
  #avoidsSilent(): boolean {
    const { runtime, waitForWorkerMs } = this.#context;
    return Boolean(this.#call.resumption?.silent.size) && runtime.clock.now() - this.#startedAt < waitForWorkerMs;
  }

  /** Whether the deadline of the call has passed. */
  isOver(): boolean {
    return this.#context.runtime.clock.now() >= this.#deadlineAt;
  }

  /** Workers that cannot take the call now: they have no connection or no such method, or are not ready. */
  #unable(now: number = this.#context.runtime.clock.now()): readonly NodeIds[] {
    const { connections, methodStats } = this.#context;
    return [connections.unreachable, methodStats.of(this.#call.method).missing(now), this.#notServing()];
  }

  #notServing(): NodeIds {
    const { registry, capacities } = this.#context;
    return registry.notServing(capacities.of(this.#call.method.name).service);
  }

  /** With an affinity: returns what says whether the worker with the call's cache is full. */
  #homeCheck(): (() => boolean) | undefined {
    const { registry, capacities } = this.#context;
    const { method, options } = this.#call;
    const home = options.affinity === undefined ? undefined : registry.homeOf(this.#candidates(), options.affinity);
    const { full } = capacities.of(method.name);
    return home && (() => home.isFull || full.has(home.nodeId));
  }

  /** Whether a worker could take the call if it were not busy. One that computes may have been declared failed for it. */
  #hasAbleWorker(): boolean {
    const { registry, connections, methodStats } = this.#context;
    const { filter, method } = this.#call;
    const unable = [connections.unreachable, methodStats.of(method).lacking, this.#notServing()];
    return registry.hasWorker(filter, unable) || registry.hasSilentWorker(filter);
  }

  /**
   * How long to wait before looking at the workers again; 0 or less when the time is up. Busy workers will have capacity; others may never
   * come.
   */
  #nextWaitMs(isBusy: boolean): number {
    const { runtime, waitForWorkerMs } = this.#context;
    const now = runtime.clock.now();
    const ms = Math.min(this.#deadlineAt - now, WAIT_STEP_MS);
    if (isBusy) return ms;
    this.#stuckSince ??= now;
    return Math.min(ms, this.#stuckSince + waitForWorkerMs - now);
  }

  #waitedInVain(): RpcError {
    const { filter, method, resumption } = this.#call;
    const { registry, methodStats, runtime, waitForWorkerMs } = this.#context;
    const stats = methodStats.of(method);
    stats.timedOut(runtime.clock.now());
    if (resumption) resumption.isOver = true;
    if (stats.mayCome && registry.hasWorker(filter, []) && !registry.hasWorker(filter, [stats.lacking])) {
      if (stats.wasTaken)
        return new RpcError('UNAVAILABLE', `No worker has ${method.name} any more: check that its workers are running`, { notTaken: true });
      const advice = `Check its name, and that a worker registers its service within waitForWorkerMs (${waitForWorkerMs})`;
      return new RpcError('UNIMPLEMENTED', `No worker has ${method.name}. ${advice}`, { notTaken: true });
    }
    // That a worker was full is no reason any more when it is gone.
    if (!this.#hasAbleWorker())
      return (this.#wasFull ? undefined : this.#lastError) ?? registry.noWorkerError(filter, serviceOf(method.name));
    if (this.#lastError && !meansMissing(this.#lastError)) return this.#lastError;
    return new RpcError('DEADLINE_EXCEEDED', `${method.name} timed out while all workers were busy`, { notTaken: true });
  }
}

/** Less than the shortest backoff, so that a call that has backed off does not wait again. */
const REFUSAL_PAUSE_MS = 50;
/** How often a waiting call looks whether its workers are busy or gone. */
const WAIT_STEP_MS = 1_000;
const NO_WORKERS: ReadonlySet<string> = new Set();
const LATE_MARGIN = 1.25;
/** How many calls may overtake one that waits for the worker with its cache, for each worker. That one is almost always free by then. */
const PASSED_PER_WORKER = 4;
