import { partitionPoint } from '../../base/util/lists.ts';

/**
 * The queue of encoded membership updates that are waiting to be gossiped. Each update is sent a
 * limited number of times. The updates that have been sent least often go first, and among those
 * the newest.
 */
export class BroadcastQueue {
  /**
   * The queued items, grouped by how often they have been sent. Each list ends with its newest
   * item.
   */
  readonly #byTransmits: Item[][] = [];
  readonly #bySubject = new Map<string, Item[]>();
  #order = 0;
  #size = 0;

  /** The number of queued updates. */
  get size(): number {
    return this.#size;
  }

  /** Whether an update about the node with the id `subject` is queued. */
  has(subject: string): boolean {
    return this.#bySubject.has(subject);
  }

  /** Queues an update about the node `subject`, and removes the older updates about that node. */
  replace(subject: string, bytes: Uint8Array): void {
    this.forget(subject);
    this.add(subject, bytes);
  }

  /**
   * Queues an update about the node `subject`, and keeps the older updates about that node. This is
   * used when a further node confirms a suspicion.
   */
  add(subject: string, bytes: Uint8Array): void {
    this.#order += 1;
    const item: Item = { subject, bytes, order: this.#order, transmits: 0 };
    this.#insert(item);
    const items = this.#bySubject.get(subject);
    if (items === undefined) this.#bySubject.set(subject, [item]);
    else items.push(item);
    this.#size += 1;
  }

  /** Removes all queued updates about the node `subject`. */
  forget(subject: string): void {
    const items = this.#bySubject.get(subject);
    if (items === undefined) return;
    this.#bySubject.delete(subject);
    for (const item of items) {
      const list = this.#listFor(item.transmits);
      list.splice(positionOf(list, item.order), 1);
      this.#size -= 1;
    }
  }

  /**
   * Calls `write` for each update that fits into the budget, starting with the least often sent. An
   * update leaves the queue once it has been sent `transmitLimit` times.
   */
  take(
    budget: { readonly bytes: number; readonly parts: number },
    transmitLimit: number,
    write: (bytes: Uint8Array) => void,
  ): void {
    const taken: Item[] = [];
    let bytesLeft = budget.bytes;
    for (const list of this.#byTransmits) {
      for (let i = list.length - 1; i >= 0 && taken.length < budget.parts && bytesLeft >= MIN_ITEM_BYTES; i--) {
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
      this.#insert(item);
      return;
    }
    this.#size -= 1;
    const items = this.#bySubject.get(item.subject) as Item[];
    if (items.length === 1) this.#bySubject.delete(item.subject);
    else items.splice(items.indexOf(item), 1);
  }

  #insert(item: Item): void {
    const list = this.#listFor(item.transmits);
    list.splice(positionOf(list, item.order), 0, item);
  }

  #listFor(transmits: number): Item[] {
    while (this.#byTransmits.length <= transmits) this.#byTransmits.push([]);
    return this.#byTransmits[transmits] as Item[];
  }
}

/**
 * Returns how often to send each update: `mult * ceil(log10(n + 1))`. That many copies reach all
 * `n` nodes with high probability (SWIM, section 5).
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

/**
 * Returns the index of the item with this `order` in a sorted list, or the index at which to insert
 * it.
 */
function positionOf(list: readonly Item[], order: number): number {
  return partitionPoint(list, (item) => item.order < order);
}

/** No encoded update is smaller than this many bytes, so `take` stops when less space remains. */
const MIN_ITEM_BYTES = 8;
