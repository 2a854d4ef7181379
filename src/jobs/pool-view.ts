// What a runner knows of the workers of its method, and of the other runners in the cluster.

import { isActive, type NodeInfo } from '../gossip/swim/node-info.ts';
import type { ClusterClient } from '../pool/client/cluster-client.ts';
import { capacityOf, isServing, type LiveWorker } from '../pool/routing/worker.ts';
import { serviceOf } from '../rpc/services/reflection.ts';

export class PoolView {
  /** How many jobs the ready workers can run together. */
  slots = 0;
  /** The id of this node while it is the only ready worker. */
  loneNodeId: string | undefined;
  /** This process as a member of the cluster, or an empty string for a `createPool` client. */
  localMember = '';
  readonly #workers: ClusterClient;
  readonly #service: string;

  constructor(workers: ClusterClient, methodName: string) {
    this.#workers = workers;
    this.#service = serviceOf(methodName);
  }

  refresh(): void {
    const { registry } = this.#workers;
    const local = registry.source.nodes().find(({ isLocal }) => isLocal);
    this.localMember = local ? memberOf(local) : '';

    const { healthy, excludedLocal } = registry.poolOf().withService(this.#service);
    const ready = healthy.filter((worker) => this.#isReady(worker));
    // A call fails if its own node is the only worker. A job would wait for ever, so it runs here.
    const mayRunHere = ready.length === 0 && registry.includeLocal !== false;
    const lone = mayRunHere && excludedLocal && this.#isReady(excludedLocal) ? excludedLocal : undefined;
    this.loneNodeId = lone?.nodeId;
    this.slots = (lone ? [lone] : ready).reduce((sum, worker) => sum + this.#slotsOf(worker), 0);
  }

  /** Whether a worker is ready now, and not only at the last refresh. */
  hasWorkers(): boolean {
    this.refresh();
    return this.slots > 0;
  }

  /** Returns how many of a tenant's jobs may run, which is 0 while there is no worker. */
  capOf(tenant: string): number {
    if (this.slots === 0) return 0;
    try {
      return Math.min(this.#workers.maxRunningCallsOf(tenant, this.#service), UNLIMITED);
    } catch {
      // The option `tenantLimits` has thrown, and the job's call will fail with the same error.
      return UNLIMITED;
    }
  }

  /** Whether a runner has left the cluster or has failed. Only a member can know that of a member. */
  hasLeft(member: string): boolean {
    if (member === '' || this.localMember === '') return false;
    return !this.#workers.registry.source.nodes().some((node) => isActive(node.state) && memberOf(node) === member);
  }

  #isReady({ tags, services }: LiveWorker): boolean {
    return services?.length !== 0 && isServing(tags, this.#service);
  }

  #slotsOf({ tags, capacity }: LiveWorker): number {
    const limit = Math.min(capacity, capacityOf(tags, `capacity.${this.#service}`));
    return Number.isFinite(limit) ? Math.ceil(limit) : DEFAULT_SLOTS;
  }
}

/** The epoch tells a restarted node from its predecessor with the same id. */
function memberOf({ epoch, nodeId }: NodeInfo): string {
  return `${epoch} ${nodeId}`;
}

/** Stands for infinity in the arguments of the script and of BullMQ. */
export const UNLIMITED = 1e15;
/** The jobs for each worker that has no `capacity`. */
const DEFAULT_SLOTS = 16;
