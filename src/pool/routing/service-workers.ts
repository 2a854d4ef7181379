import { capacityOf, isServing, type LiveWorker } from './worker.ts';

/** What the tags of the workers say about one service: who is not ready for it, and who has which capacity. Valid until they change. */
export class ServiceWorkers {
  /** By node id. */
  readonly notServing: ReadonlySet<string>;
  /** Copies of the workers for which the capacity of the service is what counts. */
  readonly #weighted = new Map<LiveWorker, LiveWorker>();

  constructor(service: string, workers: readonly LiveWorker[]) {
    this.notServing = new Set(workers.filter(({ tags }) => !isServing(tags, service)).map(({ nodeId }) => nodeId));
    for (const worker of workers) {
      const capacity = capacityOf(worker.tags, `capacity.${service}`);
      if (capacity < worker.capacity) this.#weighted.set(worker, copyOf(worker, capacity));
    }
  }

  /** The candidates as a strategy compares them: with their capacity for the service, and the share of it that is in use. */
  weigh(candidates: readonly LiveWorker[]): readonly LiveWorker[] {
    if (this.#weighted.size === 0) return candidates;
    return candidates.map((worker) => {
      const weighted = this.#weighted.get(worker);
      if (weighted === undefined) return worker;
      weighted.callsInFlight = worker.callsInFlight;
      weighted.cost = (worker.cost * (Number.isFinite(worker.capacity) ? worker.capacity : 1)) / weighted.capacity;
      return weighted;
    });
  }
}

/** With its getters. */
function copyOf(worker: LiveWorker, capacity: number): LiveWorker {
  return Object.assign(Object.create(Object.getPrototypeOf(worker), Object.getOwnPropertyDescriptors(worker)), { capacity });
}
