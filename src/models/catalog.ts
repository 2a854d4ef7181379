import type { Clock } from '../ports/environment.ts';
import { keepRecent } from '../util/lists.ts';
import type { Worker } from '../workers/worker.ts';
import type { WorkerRegistry } from '../workers/worker-registry.ts';
import { MODEL_TAG, PATH_TAG } from './relay-method.ts';

/**
 * The models and paths that a gateway takes requests for, by their tags: those of its workers, those that it was told of, and for ten
 * minutes those whose last worker has gone, because it may be restarting.
 */
export class Catalog {
  readonly #registry: WorkerRegistry;
  readonly #clock: Pick<Clock, 'now'>;
  readonly #declared: readonly string[];
  /** When a worker that had a tag was last seen with it. */
  readonly #seenAt = new Map<string, number>();
  #offered: ReadonlySet<string> | undefined;

  constructor(registry: WorkerRegistry, clock: Pick<Clock, 'now'>, declared: readonly string[]) {
    this.#registry = registry;
    this.#clock = clock;
    this.#declared = declared;
    registry.subscribe((event) => {
      this.#offered = undefined;
      for (const key of tagsOf(event.kind === 'workerUpdated' ? event.previous : event.worker))
        keepRecent(this.#seenAt, { key, value: clock.now(), limit: MAX_REMEMBERED });
    });
  }

  /** The names of the models that a worker has now, or that the gateway was told of. */
  get models(): readonly string[] {
    return [...this.#present()].flatMap((tag) => (tag.startsWith(MODEL_TAG) ? [tag.slice(MODEL_TAG.length)] : [])).sort();
  }

  has(tag: string): boolean {
    return this.#present().has(tag) || this.#clock.now() - (this.#seenAt.get(tag) ?? Number.NEGATIVE_INFINITY) < REMEMBERED_MS;
  }

  #present(): ReadonlySet<string> {
    this.#offered ??= new Set([...this.#declared, ...this.#registry.workers().flatMap(tagsOf)]);
    return this.#offered;
  }
}

function tagsOf({ tags }: Worker): readonly string[] {
  return Object.keys(tags).filter((key) => key.startsWith(MODEL_TAG) || key.startsWith(PATH_TAG));
}

const REMEMBERED_MS = 600_000;
const MAX_REMEMBERED = 10_000;
