/**
 * Keeps the user's jobs up to date. `list` says which jobs exist, and `follow` streams the changes of an open job.
 *
 * Over HTTP/1.1, all tabs share six connections to a host, and each stream occupies one. So the tabs together keep only
 * two streams open, and a tab polls while one of its jobs runs, or is open without a stream. A hidden tab does neither.
 */
import type { JobStatus } from 'rpcnet/jobs';
import { api, explain, hasCode, type Progress, sleep, TIMEOUT_MS } from './api.ts';

export interface Job {
  status: JobStatus;
  /** The last report of the current run. */
  progress?: Progress | undefined;
  /** Why the job has failed, for users. */
  reason?: string;
  /** The items before this index are shown already, or belong to an interrupted run. */
  nextIndex: number;
  stream: 'none' | 'connecting' | 'live';
}

export class JobFeed extends EventTarget {
  /** By id, newest first. The feed dispatches `change` for each change, and `read` after each reading of the list. */
  jobs = new Map<string, Job>();
  connection: 'connecting' | 'online' | 'offline' | 'loggedOut' = 'connecting';
  hasOlder = false;
  #pages = 1;
  #streams = new AbortController();
  #changedAt = 0;
  #wake = (): void => {};
  /** The callers of `reload` that wait for the next reading. */
  readonly #waiters: (() => void)[] = [];
  readonly #otherTabs = new BroadcastChannel('jobs');

  /** Reads the list for as long as the page is open. */
  async run(): Promise<never> {
    this.#otherTabs.onmessage = () => this.#readSoon();
    document.addEventListener('visibilitychange', () => this.#readSoon());
    for (;;) {
      const woken = new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
      if (!document.hidden || this.#waiters.length > 0) await this.#read();
      if (document.hidden || this.connection !== 'online') this.#closeStreams();
      else await this.#readDetails();
      await Promise.race([woken, sleep(this.#needsPolling() ? POLL_MS : IDLE_POLL_MS)]);
    }
  }

  /** Call this after a change. All tabs read the list again, and the promise resolves when this tab has done so. */
  reload(): Promise<void> {
    this.#otherTabs.postMessage('changed');
    this.#readSoon();
    return new Promise((resolve) => this.#waiters.push(resolve));
  }

  showOlder(): Promise<void> {
    this.#pages++;
    return this.reload();
  }

  #readSoon(): void {
    this.#changedAt = Date.now();
    this.#wake();
  }

  #needsPolling(): boolean {
    if (this.connection === 'offline' || Date.now() - this.#changedAt < SETTLE_MS) return true;
    // A stream outlasts an outage of Redis in silence, so only the list shows that a job's progress is stale.
    const isUncertain = ({ status, stream }: Job): boolean => status.state === 'running' || (isOpen(status) && stream !== 'live');
    return [...this.jobs.values()].some(isUncertain);
  }

  async #read(): Promise<void> {
    const waiterCount = this.#waiters.length;
    try {
      const statuses = await this.#list();
      this.jobs = new Map(statuses.map((status) => [status.id, this.#merge(status)]));
      this.hasOlder = statuses.length === this.#pages * PAGE_SIZE;
      this.connection = 'online';
    } catch (error) {
      this.connection = hasCode(error, 'UNAUTHENTICATED') ? 'loggedOut' : 'offline';
      if (this.connection === 'loggedOut') this.jobs = new Map();
    }
    this.dispatchEvent(new Event('change'));
    this.dispatchEvent(new Event('read'));
    if (this.connection === 'offline') return;
    for (const resolve of this.#waiters.splice(0, waiterCount)) resolve();
  }

  async #list(): Promise<JobStatus[]> {
    const statuses: JobStatus[] = [];
    for (let page = 0; page < this.#pages && statuses.length === page * PAGE_SIZE; page++) {
      const last = statuses.at(-1);
      statuses.push(...(await api.call('list', last ? { after: last.id } : {}, { timeoutMs: TIMEOUT_MS })));
    }
    return statuses;
  }

  #merge(status: JobStatus): Job {
    const job = this.jobs.get(status.id) ?? { status, nextIndex: 0, stream: 'none' };
    // A stream may have reported something newer while the list was on its way.
    if (job.stream !== 'live' || !isOpen(status)) setStatus(job, status);
    return job;
  }

  /** Gets what the list lacks: the progress of running jobs, and the reasons of failed ones. */
  async #readDetails(): Promise<void> {
    // A page on plain HTTP has no locks unless it is on localhost, so it only polls.
    for (const name of STREAM_LOCKS) void navigator.locks?.request(name, { ifAvailable: true }, (lock) => lock && this.#streamOldest());
    for (const job of this.jobs.values()) {
      if (this.#waiters.length > 0) return;
      const { state, items } = job.status;
      const hasNews = state === 'failed' ? job.reason === undefined : state === 'running' && items > job.nextIndex;
      if (hasNews && job.stream === 'none') await this.#follow(job, 'once');
    }
  }

  async #streamOldest(): Promise<void> {
    const job = [...this.jobs.values()].reverse().find(({ status, stream }) => isOpen(status) && stream === 'none');
    if (job === undefined) return;
    await this.#follow(job, 'untilEnd');
    // Polling must take over from a broken stream, but must not reopen it in a busy loop.
    void sleep(POLL_MS).then(() => this.#wake());
  }

  async #follow(job: Job, span: 'once' | 'untilEnd'): Promise<void> {
    const request = { id: job.status.id, from: Math.max(0, job.status.items - 1) };
    const onResume = (): void => {
      job.stream = 'connecting';
      this.#readSoon();
    };
    const options = { signal: this.#streams.signal, timeoutMs: span === 'once' ? TIMEOUT_MS : 0, onResume };
    let hasFailed = false;
    job.stream = 'connecting';
    try {
      for await (const event of api.stream('follow', request, options)) {
        job.stream = 'live';
        if (event.kind === 'status') {
          if (event.status.state !== job.status.state) this.#readSoon();
          hasFailed = event.status.state === 'failed';
          setStatus(job, event.status);
        } else if (event.nextIndex > job.nextIndex) {
          job.nextIndex = event.nextIndex;
          if (event.item.kind === 'progress') job.progress = event.item;
        }
        this.dispatchEvent(new Event('change'));
        if (span === 'once' && event.kind === 'item' && isOpen(job.status)) break;
      }
    } catch (error) {
      // Any other error is the connection's, which the next reading of the list reports.
      if (hasFailed && !hasCode(error, 'CANCELLED', 'UNAVAILABLE')) job.reason = explain(error);
    }
    job.stream = 'none';
    this.dispatchEvent(new Event('change'));
  }

  #closeStreams(): void {
    this.#streams.abort();
    this.#streams = new AbortController();
  }
}

export function isOpen({ state }: JobStatus): boolean {
  return state === 'waiting' || state === 'running';
}

function setStatus(job: Job, status: JobStatus): void {
  // An end is final, so a different status is an older one.
  if (!isOpen(job.status)) return;
  job.status = status;
  const firstCurrentIndex = status.state === 'waiting' ? status.items : (status.firstItemOfRun ?? 0);
  if (job.nextIndex > firstCurrentIndex) return;
  job.progress = undefined;
  job.nextIndex = firstCurrentIndex;
}

const STREAM_LOCKS = ['job-stream-1', 'job-stream-2'];
/** The number of jobs that `list` returns at a time. */
const PAGE_SIZE = 100;
const POLL_MS = 2_000;
/** Finds the jobs of other devices, expired jobs and an expired login. */
const IDLE_POLL_MS = 30_000;
/** Polling lasts this long after a change, because a refund, or the job of an aborted upload, can come a moment later. */
const SETTLE_MS = 5_000;
