import { partitionPoint } from '../../base/util/lists.ts';

/**
 * News to pass on. Each item is sent a limited number of times. Those sent least go first, and of
 * those the newest.
 */
export class BroadcastQueue {
  /** Indexed by times sent. The newest is last in each list. */
  readonly #byTransmits: Item[][] = [];
  readonly #bySubject = new Map<string, Item[]>();
  #order = 0;
  #size = 0;

  /** Items waiting. */
  get size(): number {
    return this.#size;
  }

  /** True if news about this node is waiting. */
  has(subject: string): boolean {
    return this.#bySubject.has(subject);
  }

  /** Queues news about `subject` that makes older news about it pointless. */
  replace(subject: string, bytes: Uint8Array): void {
    this.forget(subject);
    this.add(subject, bytes);
  }

  /** Queues news about `subject` in addition to older news: another accuser of the same suspect. */
  add(subject: string, bytes: Uint8Array): void {
    this.#order += 1;
    const item: Item = { subject, bytes, order: this.#order, transmits: 0 };
    this.#place(item);
    const items = this.#bySubject.get(subject);
    if (items === undefined) this.#bySubject.set(subject, [item]);
    else items.push(item);
    this.#size += 1;
  }

  /** Drops all news about `subject`. */
  forget(subject: string): void {
    const items = this.#bySubject.get(subject);
    if (items === undefined) return;
    this.#bySubject.delete(subject);
    for (const item of items) {
      const list = this.#listFor(item.transmits);
      list.splice(placeOf(list, item.order), 1);
      this.#size -= 1;
    }
  }

  /**
   * Passes what fits the budget to `write`, in order of urgency. Items that were sent
   * `transmitLimit` times are done.
   */
  take(
    budget: { readonly bytes: number; readonly parts: number },
    transmitLimit: number,
    write: (bytes: Uint8Array) => void,
  ): void {
    const taken: Item[] = [];
    let bytesLeft = budget.bytes;
    for (const list of this.#byTransmits) {
      for (let i = list.length - 1; i >= 0 && taken.length < budget.parts && bytesLeft >= SMALLEST_ITEM; i--) {
        const item = list[i] as Item;
        if (item.bytes.length > bytesLeft) continue;
        bytesLeft -= item.bytes.length;
        list.splice(i, 1);
        taken.push(item);
        write(item.bytes);
      }
    }
    for (const item of taken) this.#countSent(item, transmitLimit);
  }

  #countSent(item: Item, transmitLimit: number): void {
    item.transmits += 1;
    if (item.transmits < transmitLimit) {
      this.#place(item);
      return;
    }
    this.#size -= 1;
    const items = this.#bySubject.get(item.subject) as Item[];
    if (items.length === 1) this.#bySubject.delete(item.subject);
    else items.splice(items.indexOf(item), 1);
  }

  #place(item: Item): void {
    const list = this.#listFor(item.transmits);
    list.splice(placeOf(list, item.order), 0, item);
  }

  #listFor(transmits: number): Item[] {
    while (this.#byTransmits.length <= transmits) this.#byTransmits.push([]);
    return this.#byTransmits[transmits] as Item[];
  }
}

/**
 * How often to send each item: `mult * ceil(log10(n + 1))`, which reaches all `n` nodes with high
 * probability (SWIM, section 5).
 */
export function transmitLimit(mult: number, clusterSize: number): number {
  return mult * Math.ceil(Math.log10(clusterSize + 1));
}

interface Item {
  readonly subject: string;
  readonly bytes: Uint8Array;
  readonly order: number;
  transmits: number;
}

/** The index of the item with this order, or where to insert it. */
function placeOf(list: readonly Item[], order: number): number {
  return partitionPoint(list, (item) => item.order < order);
}

/** No part is smaller, so there is no need to look further. */
const SMALLEST_ITEM = 8;
