import { serviceHash } from '../../swim/service-loads.ts';
import { capacityOf, isServing, type LiveWorker } from './worker.ts';
import type { WorkerLoads } from './worker-loads.ts';

/**
 * What the tags of the workers say about one service: who is not ready for it, and who has which
 * capacity. Valid until they change.
 */
export class ServiceWorkers {
  /** By node id. */
  readonly notServing: ReadonlySet<string>;
  /** Copies of the workers for which the capacity or the load of the service is what counts. */
  readonly #weighted = new Map<LiveWorker, LiveWorker>();
  readonly #hash: number;
  /** Whether the load of some worker includes calls of other services. */
  readonly #isMixed: boolean;

  constructor(service: string, workers: readonly LiveWorker[]) {
    this.#hash = serviceHash(service);
    this.#isMixed = workers.some(({ services = [] }) => services.length > 1 && services.includes(service));
    this.notServing = new Set(workers.filter(({ tags }) => !isServing(tags, service)).map(({ nodeId }) => nodeId));
    for (const worker of workers) {
      const capacity = Math.min(capacityOf(worker.tags, `capacity.${service}`), worker.capacity);
      if (this.#isMixed || capacity < worker.capacity) this.#weighted.set(worker, copyOf(worker, capacity));
    }
  }

  /**
   * The candidates as a strategy compares them: with their capacity for the service, and the share
   * of it that is in use. The calls of other services only break ties. For a built-in choice by
   * affinity, they do not count at all.
   */
  weigh(candidates: readonly LiveWorker[], loads: WorkerLoads, isByAffinity: boolean): readonly LiveWorker[] {
    if (this.#weighted.size === 0) return candidates;
    return candidates.map((worker) => {
      const weighted = this.#weighted.get(worker);
      if (weighted === undefined) return worker;
      const load = this.#isMixed ? loads.of(worker.nodeId) : undefined;
      const all = worker.cost * slotsOf(worker);
      const own = load?.costOf(this.#hash) ?? all;
      const rest = load === undefined || isByAffinity ? 0 : Math.max(all - own, 0);
      weighted.callsInFlight = load && isByAffinity ? load.callsOf(this.#hash) : worker.callsInFlight;
      weighted.cost = (own + (TIE_BREAK * rest) / (rest + 1)) / slotsOf(weighted);
      return weighted;
    });
  }
}

function slotsOf({ capacity }: LiveWorker): number {
  return Number.isFinite(capacity) ? capacity : 1;
}

/** With its getters. */
function copyOf(worker: LiveWorker, capacity: number): LiveWorker {
  return Object.assign(Object.create(Object.getPrototypeOf(worker), Object.getOwnPropertyDescriptors(worker)), {
    capacity,
  });
}

const TIE_BREAK = 0.01;
