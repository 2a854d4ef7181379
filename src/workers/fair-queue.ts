import { Queue } from '../util/lists.ts';

/** Something that waits for its turn. */
export interface Waiting {
  /** Higher numbers go first. */
  readonly priority: number;
  readonly tenant: string;
  /** It had its turn already, but was sent back: it goes before the others of its tenant. */
  readonly isBack?: boolean;
  /** Whether it has become so late that the others of its tenant should go first. */
  readonly isLate?: (() => boolean) | undefined;
  /** It no longer waits. */
  isGone: boolean;
}

/** A queue in which higher priorities go first, and tenants with the same priority take turns. Every operation but `sweep` takes constant time for a few priorities. */
export class FairQueue<T extends Waiting> {
  /** The highest priority first. Tenants are in the order of their turns. */
  readonly #levels: Level<T>[] = [];

  add(item: T): void {
    const { priority, tenant, isBack } = item;
    let index = this.#levels.findIndex((level) => level.priority <= priority);
    if (index < 0) index = this.#levels.length;
    if (this.#levels[index]?.priority !== priority) this.#levels.splice(index, 0, { priority, tenants: new Map() });
    const { tenants } = this.#levels[index] as Level<T>;
    const line = tenants.get(tenant) ?? { timely: new Queue<T>(), late: new Queue<T>() };
    if (isBack) line.timely.unshift(item);
    else line.timely.push(item);
    tenants.set(tenant, line);
  }

  /** While it is the turn of an item that is late, puts it behind those of its tenant that are not. */
  putOffLate(): void {
    for (let next = this.peek(); next?.isLate?.(); next = this.peek()) {
      const { timely, late } = this.#lineOf(next);
      if (timely.length === 0) return;
      late.push(timely.shift() as T);
    }
  }

  #lineOf(next: T): Line<T> {
    return (this.#levels[0] as Level<T>).tenants.get(next.tenant) as Line<T>;
  }

  /** Whose turn it is. */
  peek(): T | undefined {
    for (let level = this.#levels[0]; level !== undefined; level = this.#levels[0]) {
      for (const [tenant, { timely, late }] of level.tenants) {
        const next = firstOf(timely) ?? firstOf(late);
        if (next !== undefined) return next;
        level.tenants.delete(tenant);
      }
      this.#levels.shift();
    }
    return undefined;
  }

  /** Removes all items that are gone, also behind those that wait, and those that `keep` returns false for. Takes time for each item. */
  sweep(keep: (item: T) => boolean): void {
    for (const level of this.#levels.splice(0)) {
      for (const [tenant, { timely, late }] of level.tenants) {
        for (const queue of [timely, late]) {
          for (let left = queue.length; left > 0; left--) {
            const item = queue.shift() as T;
            if (!item.isGone && keep(item)) queue.push(item);
          }
        }
        if (timely.length + late.length === 0) level.tenants.delete(tenant);
      }
      if (level.tenants.size > 0) this.#levels.push(level);
    }
  }

  /** Removes what `peek` returned. Its tenant is then the last of its priority. */
  shift(): void {
    const next = this.peek();
    if (next === undefined) return;
    const { tenants } = this.#levels[0] as Level<T>;
    const line = this.#lineOf(next);
    (line.timely.length > 0 ? line.timely : line.late).shift();
    tenants.delete(next.tenant);
    if (line.timely.length + line.late.length > 0) tenants.set(next.tenant, line);
  }
}

function firstOf<T extends Waiting>(queue: Queue<T>): T | undefined {
  while (queue.peek()?.isGone) queue.shift();
  return queue.peek();
}

/** What waits of one tenant. */
interface Line<T> {
  readonly timely: Queue<T>;
  readonly late: Queue<T>;
}

interface Level<T> {
  readonly priority: number;
  readonly tenants: Map<string, Line<T>>;
}
