import { type Linked, LinkedList } from '../../base/util/lists.ts';
import { MethodCounts } from './method-counts.ts';

/**
 * The accounts for fair queueing by worker time: measures how the tenants of one caller share one
 * set of workers. A tenant is active while it has running or waiting calls, and each active tenant
 * is entitled to an equal part of the time that the caller's calls run there.
 */
export class TenantShares {
  /** The share of calls without a tenant. It is kept apart, so that such calls need no map. */
  readonly #unnamedShare = new TenantShare(this, '');
  readonly #sharesByTenant = new Map<string, TenantShare>();
  /** The shares without a call, in the order in which they are forgotten. */
  readonly #idleShares = new LinkedList<TenantShare>();
  #activeCount = 0;
  #runningCount = 0;
  #equalMs = 0;
  #updatedAt = 0;

  /** Returns a tenant's share. A new share is kept only once it counts a call. */
  of(tenant: string): TenantShare {
    if (tenant === '') return this.#unnamedShare;
    return this.#sharesByTenant.get(tenant) ?? new TenantShare(this, tenant);
  }

  /** The worker time to which a tenant would be entitled if it had always been active. */
  equalMs(now: number): number {
    return this.#equalMs + ((now - this.#updatedAt) * this.#runningCount) / (this.#activeCount || 1);
  }

  /** Records a change in the number of running attempts, or of active tenants (1, 0 or -1). */
  record(share: TenantShare, now: number, change: { readonly running: number; readonly active: number }): void {
    this.#equalMs = this.equalMs(now);
    this.#updatedAt = now;
    this.#runningCount += change.running;
    this.#activeCount += change.active;
    if (change.active === 0 || share === this.#unnamedShare) return;
    if (change.active > 0) {
      if (share.list) this.#idleShares.remove(share);
      else this.#sharesByTenant.set(share.tenant, share);
      return;
    }
    // A tenant that is ahead keeps its lead for its next call, so the others are forgotten first.
    if (share.leadMs(now) > 0) this.#idleShares.push(share);
    else this.#idleShares.unshift(share);
    if (this.#sharesByTenant.size - this.#activeCount > MAX_IDLE_TENANTS)
      this.#sharesByTenant.delete((this.#idleShares.shift() as TenantShare).tenant);
  }
}

/** One tenant's use of a set of workers. */
export class TenantShare implements Linked<TenantShare> {
  readonly tenant: string;
  // An initializer for a public field would move all initializers into the constructor. The private
  // numbers would then begin as undefined, and V8 would allocate each new value.
  list: LinkedList<TenantShare> | undefined;
  previous: TenantShare | undefined;
  next: TenantShare | undefined;
  runningCount: number;
  /** The running attempts of methods that stream their responses. */
  readonly openStreams: MethodCounts;
  readonly #shares: TenantShares;
  /** The number of running attempts and waiting calls. */
  #callCount = 0;
  /** At the time `now`, the tenant's worker time is `#baseMs + runningCount * now`. */
  #baseMs = 0;
  #lastAttemptMs = 0;

  constructor(shares: TenantShares, tenant: string) {
    this.#shares = shares;
    this.tenant = tenant;
    this.list = undefined;
    this.previous = undefined;
    this.next = undefined;
    this.runningCount = 0;
    this.openStreams = new MethodCounts();
  }

  /**
   * By how much the tenant's worker time exceeds an equal share. The lead is never negative, so a
   * long absence earns no credit. Each new attempt cuts the lead to the length of the last one, so
   * the use of slots that other tenants did not want leaves no lasting debt.
   */
  leadMs(now: number): number {
    return Math.max(0, this.#baseMs + this.runningCount * now - this.#shares.equalMs(now));
  }

  /** Whether the tenant has running attempts, and each is a stream that may never end. */
  get runsOnlyStreams(): boolean {
    return this.runningCount > 0 && this.runningCount === this.openStreams.total;
  }

  /** Counts an attempt that is sent to a worker. */
  begin(now: number): void {
    const leadMs = Math.min(this.leadMs(now), this.#lastAttemptMs);
    this.count(now, 1, 1);
    this.#baseMs = this.#shares.equalMs(now) + leadMs - this.runningCount * now;
  }

  /** Ends an attempt. An attempt that its worker has refused costs the tenant nothing. */
  end(now: number, startedAt: number, wasRefused: boolean): void {
    this.#baseMs += wasRefused ? startedAt : now;
    if (!wasRefused) this.#lastAttemptMs = now - startedAt;
    this.count(now, -1, -1);
  }

  /** Adds or removes a call, which is a waiting one unless the running calls change too. */
  count(now: number, change: 1 | -1, runningChange = 0): void {
    this.runningCount += runningChange;
    this.#callCount += change;
    const active = this.#callCount === (change > 0 ? 1 : 0) ? change : 0;
    this.#shares.record(this, now, { running: runningChange, active });
  }
}

const MAX_IDLE_TENANTS = 256;
