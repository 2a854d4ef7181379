/** Shows who is logged in and how much of their quota is left, and checks a file against their limits. */
import { httpClient } from 'rpcnet/browser';
import type { Account, accountMethods } from '../src/generated/account/index.ts';
import { api, fileOf, hasCode, LOG_IN_FIRST, TIMEOUT_MS } from './api.ts';
import { find, formatBytes, setHidden, setText } from './elements.ts';
import type { JobFeed } from './job-feed.ts';

const accountApi = httpClient<typeof accountMethods>('/api');

export class AccountPanel {
  readonly #feed: JobFeed;
  readonly #text = find(document, '#account');
  readonly #button = find(document, '#log-out');
  readonly #error = find(document, '#log-out-error');
  readonly #otherTabs = new BroadcastChannel('logout');
  #userId: string | undefined;

  constructor(feed: JobFeed) {
    this.#feed = feed;
    feed.addEventListener('change', () => void this.#refresh());
    feed.addEventListener('userleft', () => this.#clear());
    this.#button.onclick = () => this.#logOut();
    this.#otherTabs.onmessage = () => feed.forgetUser();
  }

  /** With this header, the gateway refuses an upload if another user has logged in meanwhile. */
  get userHeader(): Record<string, string> {
    return { 'expected-user': encodeURIComponent(this.#userId ?? '') };
  }

  /** Returns why the service would refuse a file. A browser may show the gateway's own refusal only after it has sent the whole file. */
  async findProblem({ size }: { size: number }, signal?: AbortSignal): Promise<string | undefined> {
    const account = await this.#read(signal);
    if (account === undefined) return LOG_IN_FIRST;
    const { maxFileBytes, maxOpenJobs } = account;
    if (size > maxFileBytes) return `The file is too large. A file can have at most ${formatBytes(maxFileBytes)}.`;
    const restBytes = restOf(account);
    if (size > restBytes) return `The file is larger than the rest of your quota, which is ${formatBytes(restBytes)}.`;

    // In this order, a job that starts between two requests is not counted twice.
    const running = await api.call('list', { state: 'running' }, { signal, timeoutMs: TIMEOUT_MS });
    const waiting = await api.call('list', { state: 'waiting' }, { signal, timeoutMs: TIMEOUT_MS });
    if (running.length + waiting.length >= maxOpenJobs) {
      return `You can have at most ${maxOpenJobs} unfinished jobs. Wait until one has ended, or cancel one.`;
    }
    // A job is charged when it first runs.
    const uncharged = waiting.filter(({ startedAt }) => startedAt === undefined);
    const reservedBytes = uncharged.reduce((sum, job) => sum + (fileOf(job).bytes ?? 0), 0);
    const freeBytes = Math.max(0, restBytes - reservedBytes);
    if (size > freeBytes) {
      return `The file is larger than the rest of your quota, which is ${formatBytes(freeBytes)} after your waiting jobs.`;
    }
    return undefined;
  }

  async #refresh(): Promise<void> {
    // An account that cannot be read is left out, because its old figures may be wrong by now.
    const account = this.#feed.connection === 'online' ? await this.#read().catch(() => undefined) : undefined;
    // The user may have logged out during the request.
    const isCurrent = account !== undefined && this.#feed.connection === 'online';
    setText(this.#text, isCurrent ? describe(account) : '');
    if (isCurrent) this.#button.hidden = false;
  }

  /** Returns undefined if nobody is logged in. */
  async #read(signal?: AbortSignal): Promise<Account | undefined> {
    try {
      const account = await accountApi.call('account', undefined, { signal, timeoutMs: TIMEOUT_MS });
      // All tabs share the cookie, so another user can log in without this page being loaded again.
      if (this.#userId !== undefined && this.#userId !== account.userId) this.#feed.forgetUser();
      this.#userId = account.userId;
      return account;
    } catch (error) {
      if (hasCode(error, 'UNAUTHENTICATED')) return undefined;
      throw error;
    }
  }

  async #logOut(): Promise<void> {
    try {
      await fetch('/login', { method: 'DELETE', signal: AbortSignal.timeout(TIMEOUT_MS) });
      // The response cannot delete a cookie that was set for another domain than COOKIE_DOMAIN.
      if (await this.#read()) return setText(this.#error, 'You are still logged in. To log out, delete the cookies of this site.');
      this.#feed.forgetUser();
      this.#otherTabs.postMessage('logout');
    } catch {
      setText(this.#error, 'You may still be logged in, because the service cannot be reached. Try again.');
    }
  }

  #clear(): void {
    this.#userId = undefined;
    setText(this.#text, '');
    setText(this.#error, '');
    setHidden(this.#button, true, find(document, '.jobs h2'));
  }
}

function describe(account: Account): string {
  const { name, usedBytes, quotaBytes } = account;
  return `${name} has used ${formatBytes(usedBytes)} of ${formatBytes(quotaBytes)}, and has ${formatBytes(restOf(account))} left.`;
}

/** A quota that was lowered can be exceeded. */
function restOf({ quotaBytes, usedBytes }: Account): number {
  return Math.max(0, quotaBytes - usedBytes);
}
