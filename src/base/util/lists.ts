/** An item of a {@link LinkedList}. It can be in one list at a time, which owns the fields. */
export interface Linked<T extends Linked<T>> {
  list: LinkedList<T> | undefined;
  previous: T | undefined;
  next: T | undefined;
}

/**
 * A doubly linked list: any item can be removed in constant time. For items that come and go all
 * the time: a `Set` that is emptied again and again gets new memory each time, in the part of the
 * heap that only a full garbage collection cleans up.
 */
export class LinkedList<T extends Linked<T>> {
  first: T | undefined;
  last: T | undefined;

  /** Adds an item that is in no list. */
  push(item: T): void {
    item.list = this;
    item.previous = this.last;
    if (this.last) this.last.next = item;
    else this.first = item;
    this.last = item;
  }

  /** Removes an item that is in this list. */
  remove(item: T): void {
    const { previous, next } = item;
    if (previous) previous.next = next;
    else this.first = next;
    if (next) next.previous = previous;
    else this.last = previous;
    item.list = undefined;
    item.previous = undefined;
    item.next = undefined;
  }

  /** A copy of the items, which stays valid while the list changes. */
  toArray(): T[] {
    const items: T[] = [];
    for (let item = this.first; item; item = item.next) items.push(item);
    return items;
  }

  /** Removes and returns the first item. */
  shift(): T | undefined {
    const { first } = this;
    if (first) this.remove(first);
    return first;
  }
}

/** A first-in, first-out queue with operations in constant time. */
export class Queue<T> {
  #items: (T | undefined)[] = [];
  #head = 0;

  get length(): number {
    return this.#items.length - this.#head;
  }

  push(item: T): void {
    this.#items.push(item);
  }

  /** The oldest item; it stays in the queue. */
  peek(): T | undefined {
    return this.#items[this.#head];
  }

  /** Removes and returns the oldest item. */
  shift(): T | undefined {
    if (this.#head === this.#items.length) return undefined;
    const item = this.#items[this.#head];
    this.#items[this.#head++] = undefined;
    if (this.#head === this.#items.length) this.clear();
    else if (this.#head > COMPACT_ABOVE && this.#head * 2 > this.#items.length) this.#compact();
    return item;
  }

  clear(): void {
    this.#items.length = 0;
    this.#head = 0;
  }

  #compact(): void {
    this.#items = this.#items.slice(this.#head);
    this.#head = 0;
  }
}

const COMPACT_ABOVE = 1_024;

/** Sets an entry of a map as its newest, and removes the oldest entries above the limit. */
export function keepRecent<T>(
  map: Map<string, T>,
  entry: { readonly key: string; readonly value: T; readonly limit: number },
): void {
  map.delete(entry.key);
  map.set(entry.key, entry.value);
  for (const oldest of map.keys()) {
    if (map.size <= entry.limit) return;
    map.delete(oldest);
  }
}

/**
 * Binary search in a sorted list. Returns the index of the first item for which `isBefore` is
 * false, or the length if there is none.
 */
export function partitionPoint<T>(list: readonly T[], isBefore: (item: T) => boolean): number {
  let low = 0;
  let high = list.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (isBefore(list[middle] as T)) low = middle + 1;
    else high = middle;
  }
  return low;
}
