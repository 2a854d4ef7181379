import { type Linked, LinkedList, partitionPoint } from '../../../base/util/lists.ts';
import { LearnedLimit, type Wait } from './learned-limit.ts';

/** Something that waits for its turn. */
export interface Waiting {
  /** Higher numbers go first. */
  readonly priority: number;
  readonly tenant: string;
  /**
   * It had its turn already, but was sent back: it goes before the others of its tenant, and is
   * never shed.
   */
  readonly isBack: boolean;
  /**
   * Requeued items are served oldest first. Ordering them by when they were requeued could starve
   * some.
   */
  readonly startedAt: number;
}

/**
 * A fair queue: higher priorities go first, tenants with the same priority are served round-robin,
 * and the items of a tenant are served in the order of their arrival.
 *
 * Under lasting overload, that order alone would start every call just before its caller gives up,
 * and none would succeed. The queue therefore passes over an item that has waited longer than a
 * {@link LearnedLimit}, and serves that item only if nothing else of its priority waits, or once
 * the item would otherwise starve. Load shedding does not depend on whether an item was passed
 * over.
 */
export class FairQueue<T extends Waiting & Linked<T>> {
  /** The highest priority first. None is empty. */
  readonly #levels: Level<T>[] = [];
  /**
   * The level that was emptied last. With many callers, the queue of each is often empty during an
   * overload.
   */
  #emptied: Level<T> | undefined;
  #size = 0;

  get size(): number {
    return this.#size;
  }

  /** The highest priority that waits. */
  get priority(): number | undefined {
    return this.#levels[0]?.priority;
  }

  /** The lowest priority of an item that can be shed. */
  get lowestPriority(): number | undefined {
    return this.#lowest?.priority;
  }

  add(item: T): void {
    const { priority } = item;
    const index = this.#indexOf(priority);
    if (this.#levels[index]?.priority !== priority)
      this.#levels.splice(index, 0, this.#levelOf(priority) ?? new Level(priority));
    this.#levels[index]?.add(item);
    this.#size++;
  }

  /** Whose turn it is. */
  peek(now: number): T | undefined {
    return this.#levels[0]?.peek(now);
  }

  /** Whether a limit is in effect for items of this priority and tenant. */
  isOverloadedFor({ priority, tenant }: Waiting): boolean {
    return this.#levelOf(priority)?.isOverloadedFor(tenant) === true;
  }

  /**
   * The next item of the highest priority that matches, among `count` items: in the order of
   * tenants, then of their turns.
   */
  findNext(matches: (item: T) => boolean, count: number): T | undefined {
    let left = count;
    for (const item of this.#levels[0]?.upcoming() ?? []) {
      if (matches(item)) return item;
      if (--left === 0) break;
    }
    return undefined;
  }

  /** Removes an item that has had its turn. Its tenant is then the last of its priority. */
  take(item: T): void {
    this.#levels[this.#indexOf(item.priority)]?.recordDequeue(item.tenant);
    this.remove(item);
  }

  /** Removes an item that is in the queue. */
  remove(item: T): void {
    const index = this.#indexOf(item.priority);
    const level = this.#levels[index] as Level<T>;
    level.remove(item);
    if (level.lines.size === 0) [this.#emptied] = this.#levels.splice(index, 1);
    this.#size--;
  }

  /** Records that the caller of an item has given up, while the item waited or soon afterwards. */
  recordLoss(item: Waiting & Wait, now: number): void {
    this.#levelOf(item.priority)?.recordLoss(item, now);
  }

  /**
   * The newest item of the lowest priority and its largest tenant. In a tie, it is one of `tenant`.
   */
  leastImportant(tenant: string): T | undefined {
    return this.#lowest?.newestOfLargest(tenant);
  }

  /** Each tenant's oldest items first. */
  toArray(): T[] {
    return this.#levels.flatMap((level) => [...level.lines.values()].flatMap((line) => [...line.items('all')]));
  }

  get #lowest(): Level<T> | undefined {
    return this.#levels.findLast(({ newCount }) => newCount > 0);
  }

  #levelOf(priority: number): Level<T> | undefined {
    return [this.#levels[this.#indexOf(priority)], this.#emptied].find((level) => level?.priority === priority);
  }

  #indexOf(priority: number): number {
    return partitionPoint(this.#levels, (level) => level.priority > priority);
  }
}

/** The tenants that wait with one priority. */
class Level<T extends Waiting & Linked<T>> {
  readonly priority: number;
  /** Learns from all tenants, because a tenant with few calls has too few losses to learn from. */
  readonly limit = new LearnedLimit();
  /** How many items are not requeued. */
  newCount = 0;
  /** Each line has at least one item, and is in one of the next two lists. */
  readonly lines = new Map<string, Line<T>>();
  /** The lines in round-robin order. */
  readonly #rotation = new LinkedList<Line<T>>();
  /** The lines whose items have all been passed over, so that `peek` need not visit them again. */
  readonly #passedOver = new LinkedList<Line<T>>();

  constructor(priority: number) {
    this.priority = priority;
  }

  add(item: T): void {
    const line = this.lines.get(item.tenant) ?? new Line<T>();
    this.lines.set(item.tenant, line);
    if (line.list !== this.#rotation) moveToEnd(line, this.#rotation);
    line.add(item);
    this.limit.recordArrival(item.startedAt);
    if (!item.isBack) this.newCount++;
  }

  peek(now: number): T | undefined {
    // A line that was passed over must not starve once its oldest item is eligible again.
    const overdue = this.#passedOver.first?.peek(now, this.limit);
    if (overdue) return overdue;
    for (let line = this.#rotation.first; line; line = this.#rotation.first) {
      const item = line.peek(now, this.limit);
      if (item) return item;
      moveToEnd(line, this.#passedOver);
    }
    // Every item has waited too long. The one that was passed over last has the most time left.
    return this.#passedOver.last?.newest;
  }

  *upcoming(): Generator<T> {
    for (let line = this.#rotation.first; line; line = line.next) yield* line.items('upcoming');
  }

  recordDequeue(tenant: string): void {
    const line = this.lines.get(tenant) as Line<T>;
    this.limit.recordDequeue();
    line.limit.recordDequeue();
    moveToEnd(line, this.#rotation);
  }

  recordLoss(item: Waiting & Wait, now: number): void {
    const own = this.lines.get(item.tenant)?.limit;
    own?.recordLoss(item, now);
    // A tenant that has learned its own limit must not impose it on other waiting tenants.
    if (!own?.isActive || this.lines.size === 1) this.limit.recordLoss(item, now);
  }

  isOverloadedFor(tenant: string): boolean {
    return this.limit.isActive || this.lines.get(tenant)?.limit.isActive === true;
  }

  remove(item: T): void {
    const line = this.lines.get(item.tenant) as Line<T>;
    line.remove(item);
    if (!item.isBack) this.newCount--;
    if (line.newest) return;
    line.list?.remove(line);
    this.lines.delete(item.tenant);
  }

  /** Takes time for each tenant, unless all have one item. */
  newestOfLargest(tenant: string): T | undefined {
    let largest = this.lines.get(tenant);
    if (largest?.newCount === 1 && this.newCount === this.lines.size) return largest.newest;
    for (const line of this.lines.values()) if (line.newCount > (largest?.newCount ?? 0)) largest = line;
    return largest?.newest;
  }
}

/** What waits of one tenant. */
class Line<T extends Waiting & Linked<T>> implements Linked<Line<T>> {
  readonly limit = new LearnedLimit();
  /** How many items are not requeued. */
  newCount = 0;
  list: LinkedList<Line<T>> | undefined = undefined;
  previous: Line<T> | undefined = undefined;
  next: Line<T> | undefined = undefined;
  /** The oldest last. */
  readonly #back: T[] = [];
  readonly #new = new LinkedList<T>();
  /** The first item of `#new` that has not been passed over. The cursor only moves forward. */
  #cursor: T | undefined;

  /** A requeued item counts only if the line has no other items. */
  get newest(): T | undefined {
    return this.#new.last ?? this.#back[0];
  }

  add(item: T): void {
    this.limit.recordArrival(item.startedAt);
    if (item.isBack) {
      const index = partitionPoint(this.#back, ({ startedAt }) => startedAt > item.startedAt);
      this.#back.splice(index, 0, item);
    } else {
      this.#new.push(item);
      this.#cursor ??= item;
      this.newCount++;
    }
  }

  /** Returns the first item that neither this tenant's limit nor `shared` passes over. */
  peek(now: number, shared: LearnedLimit): T | undefined {
    const isEligible = ({ startedAt }: T): boolean =>
      !this.limit.passesOver(now - startedAt) && !shared.passesOver(now - startedAt);
    // The oldest items are eligible if they are within the limits, and again once they would
    // starve.
    for (const item of [this.#back.at(-1), this.#back[partitionPoint(this.#back, isEligible) - 1], this.#new.first])
      if (item && isEligible(item)) return item;
    while (this.#cursor && !isEligible(this.#cursor)) this.#cursor = this.#cursor.next;
    return this.#cursor;
  }

  /** The requeued items, and then all new items or only those that have not been passed over. */
  *items(which: 'all' | 'upcoming'): Generator<T> {
    for (let index = this.#back.length - 1; index >= 0; index--) yield this.#back[index] as T;
    for (let item = which === 'all' ? this.#new.first : this.#cursor; item; item = item.next) yield item;
  }

  remove(item: T): void {
    if (item.isBack) this.#back.splice(this.#back.lastIndexOf(item), 1);
    else {
      if (item === this.#cursor) this.#cursor = item.next;
      this.#new.remove(item);
      this.newCount--;
    }
  }
}

function moveToEnd<T extends Linked<T>>(item: T, list: LinkedList<T>): void {
  item.list?.remove(item);
  list.push(item);
}
