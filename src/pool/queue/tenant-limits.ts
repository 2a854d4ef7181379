import { describe, expectInteger, expectNames } from '../../base/errors/expect.ts';
import { peerError, RpcError, TENANT_LIMIT_KEY } from '../../base/errors/rpc-error.ts';
import { shorten } from '../../base/util/shorten.ts';
import type { QueueKey } from './queue-entry.ts';
import type { WaitingCalls } from './waiting-calls.ts';

/** The limits of one tenant at one service. Each caller counts only its own calls. */
export interface TenantLimits {
  /** How many calls may run at the same time, at least 1. Further calls wait. Default: no limit. */
  readonly maxRunningCalls?: number | undefined;
  /** How many calls may wait. Further calls fail with `RESOURCE_EXHAUSTED`. Default: no limit. */
  readonly maxWaitingCalls?: number | undefined;
}

/** Returns the limits of a tenant at a service, or undefined if the tenant has none. */
export type ChooseTenantLimits = (tenant: string, service: string) => TenantLimits | undefined;

/**
 * Applies the option `tenantLimits`, with a semaphore for each tenant and service. A call needs a
 * permit before it may look for a worker, and keeps it through all attempts. Until then, the call
 * is "held" in a queue of its tenant, where it delays no other tenant. @internal
 */
export class TenantPermits {
  readonly #choose: ChooseTenantLimits;
  readonly #waitingCalls: WaitingCalls;
  /** The tenants that have calls, by service and name. */
  readonly #tenants = new Map<string, LimitedTenant>();

  constructor(choose: ChooseTenantLimits, waitingCalls: WaitingCalls) {
    this.#choose = choose;
    this.#waitingCalls = waitingCalls;
  }

  /** @throws RpcError `INTERNAL` if the program's function throws or returns invalid limits. */
  request(name: string, service: string): TenantPermit {
    const limits = this.limitsOf(name, service);
    const id = `${service} ${name}`;
    // The id takes the place of a node id, so that a free slot at a worker skips this queue.
    const key = { service, nodeId: id };
    const tenant = this.#tenants.get(id) ?? { key, limits, callCount: 0, grantedCount: 0, waitingCount: 0 };
    tenant.limits = limits;
    this.#tenants.set(id, tenant);
    return new TenantPermit(tenant, this.#waitingCalls, this.#tenants);
  }

  /** @throws RpcError as {@link request} does */
  limitsOf(name: string, service: string): LimitedTenant['limits'] {
    try {
      const limits = this.#choose(name, service) ?? {};
      expectNames('result', limits, { maxRunningCalls: true, maxWaitingCalls: true });
      const { maxRunningCalls = NO_LIMIT, maxWaitingCalls = NO_LIMIT } = limits;
      if (maxRunningCalls !== NO_LIMIT) expectInteger('maxRunningCalls', maxRunningCalls, 1);
      if (maxWaitingCalls !== NO_LIMIT) expectInteger('maxWaitingCalls', maxWaitingCalls, 0);
      return { maxRunningCalls, maxWaitingCalls };
    } catch (cause) {
      // The mistake is the program's. With another code, a gateway would blame its client.
      const subject = `tenantLimits(${describe(shorten(name))}, ${describe(service)})`;
      throw new RpcError('INTERNAL', `${subject} failed: ${RpcError.from(cause).message}`, { cause });
    }
  }
}

/** One call's claim to run within the limits of its tenant. @internal */
export class TenantPermit {
  isGranted = false;
  /**
   * Counts the call's retry loop and its running attempts. A stream's attempt outlasts the loop.
   */
  holderCount = 1;
  readonly tenant: LimitedTenant;
  readonly #waitingCalls: WaitingCalls;
  readonly #tenants: Map<string, LimitedTenant>;

  constructor(tenant: LimitedTenant, waitingCalls: WaitingCalls, tenants: Map<string, LimitedTenant>) {
    this.tenant = tenant;
    this.#waitingCalls = waitingCalls;
    this.#tenants = tenants;
    tenant.callCount++;
  }

  queueKey(): QueueKey {
    return this.tenant.key;
  }

  /** Returns whether the call has its permit. It gets one now only if no other call is held. */
  acquire(): boolean {
    return this.isGranted || (!this.#waitingCalls.mustQueue(this) && this.tryGrant());
  }

  /** Grants the permit to the call that is next, unless the tenant is at its limit. */
  tryGrant(): boolean {
    this.isGranted = this.tenant.grantedCount < this.tenant.limits.maxRunningCalls;
    if (this.isGranted) this.tenant.grantedCount++;
    return this.isGranted;
  }

  /**
   * Returns the error for a new call that has to wait, if its tenant has too many waiting calls.
   */
  refusal(): RpcError | undefined {
    const { waitingCount, limits } = this.tenant;
    if (waitingCount < limits.maxWaitingCalls) return undefined;
    const message = `This tenant may have ${limits.maxWaitingCalls} waiting calls (maxWaitingCalls), and has reached that limit. Retry when one of its calls has ended`;
    const metadata = { [TENANT_LIMIT_KEY]: '1' };
    return peerError('RESOURCE_EXHAUSTED', message, { notTaken: true, retryAfterMs: 1_000, metadata });
  }

  /** The release by the last holder passes the permit on to the tenant's next held call. */
  release(): void {
    if (--this.holderCount > 0) return;
    const { tenant } = this;
    if (this.isGranted) tenant.grantedCount--;
    if (--tenant.callCount === 0) this.#tenants.delete(tenant.key.nodeId);
    else if (this.isGranted && this.#waitingCalls.mustQueue(this)) this.#waitingCalls.dispatch(tenant.key.nodeId);
  }
}

interface LimitedTenant {
  readonly key: QueueKey & { readonly nodeId: string };
  limits: Readonly<Record<keyof TenantLimits, number>>;
  callCount: number;
  grantedCount: number;
  /** The calls in any queue, whether they are held or wait for a worker. */
  waitingCount: number;
}

const NO_LIMIT = Number.POSITIVE_INFINITY;
