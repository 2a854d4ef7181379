/** Keeps the user's jobs up to date, by polling their list. A hidden tab does not poll. */
import { api, hasCode, type Job, sleep, TIMEOUT_MS } from './api.ts';

/** Dispatches `change` after each reading, and `userleft` when everything of the previous user must leave the page. */
export class JobFeed extends EventTarget {
  /** By id, newest first. */
  jobs = new Map<string, Job>();
  connection: 'connecting' | 'online' | 'offline' | 'loggedOut' | 'expired' = 'connecting';
  hasOlder = false;
  #pages = 1;
  #login: 'none' | 'valid' | 'expired' = 'none';
  #busyAt = 0;
  #wake = (): void => {};
  /** The callers of `reload` that wait for the next reading. */
  readonly #waiters: (() => void)[] = [];

  /** Reads the list for as long as the page is open. */
  async run(): Promise<never> {
    document.addEventListener('visibilitychange', () => this.#wake());
    window.addEventListener('focus', () => this.#wake());
    for (;;) {
      const woken = new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
      if (!document.hidden || this.#waiters.length > 0) await this.#read();
      if (this.connection === 'offline' || [...this.jobs.values()].some(isOpen)) this.#busyAt = Date.now();
      await Promise.race([woken, sleep(Date.now() - this.#busyAt < SETTLE_MS ? POLL_MS : IDLE_POLL_MS)]);
    }
  }

  /** Call this after a change. It resolves when the list has been read again. */
  reload(): Promise<void> {
    this.#busyAt = Date.now();
    this.#wake();
    return new Promise((resolve) => this.#waiters.push(resolve));
  }

  showOlder(): Promise<void> {
    this.#pages++;
    return this.reload();
  }

  /** Call this when the user has logged out, or another user has logged in. */
  forgetUser(): void {
    this.jobs = new Map();
    this.#pages = 1;
    this.#login = 'none';
    this.connection = 'connecting';
    this.dispatchEvent(new Event('userleft'));
    void this.reload();
  }

  async #read(): Promise<void> {
    const waiterCount = this.#waiters.length;
    const jobsBefore = this.jobs;
    try {
      const jobs = await this.#list();
      // `forgetUser` was called during the request, so these may be the previous user's jobs.
      if (this.jobs !== jobsBefore) return;
      this.jobs = new Map(jobs.map((job) => [job.id, job]));
      this.hasOlder = jobs.length === this.#pages * PAGE_SIZE;
      this.#login = 'valid';
      this.connection = 'online';
    } catch (error) {
      if (hasCode(error, 'UNAUTHENTICATED')) this.#endLogin();
      else this.connection = 'offline';
    }
    this.dispatchEvent(new Event('change'));
    if (this.connection === 'offline') return;
    for (const resolve of this.#waiters.splice(0, waiterCount)) resolve();
  }

  async #list(): Promise<Job[]> {
    const jobs: Job[] = [];
    for (let page = 0; page < this.#pages && jobs.length === page * PAGE_SIZE; page++) {
      const last = jobs.at(-1);
      jobs.push(...(await api.call('list', last ? { after: last.id } : {}, { timeoutMs: TIMEOUT_MS })));
    }
    return jobs;
  }

  #endLogin(): void {
    if (this.#login === 'valid') {
      this.forgetUser();
      this.#login = 'expired';
    }
    this.connection = this.#login === 'expired' ? 'expired' : 'loggedOut';
  }
}

export function isOpen({ state }: Job): boolean {
  return state === 'waiting' || state === 'running';
}

/** The number of jobs that `list` returns at a time. */
const PAGE_SIZE = 100;
const POLL_MS = 1_000;
/** Finds the jobs of other devices, expired jobs and an expired login. */
const IDLE_POLL_MS = 30_000;
/** Polling lasts this long after a change, because a refund, or the job of an aborted upload, can come a moment later. */
const SETTLE_MS = 5_000;
