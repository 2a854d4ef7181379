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
  readonly #itemsByTransmits: BroadcastItem[][] = [];
  readonly #itemsBySubject = new Map<string, BroadcastItem[]>();
  #insertionCounter = 0;
  #itemCount = 0;

  get size(): number {
    return this.#itemCount;
  }

  has(subject: string): boolean {
    return this.#itemsBySubject.has(subject);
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
    this.#insertionCounter += 1;
    const item: BroadcastItem = { subject, bytes, order: this.#insertionCounter, transmits: 0 };
    this.#insert(item);
    const subjectItems = this.#itemsBySubject.get(subject);
    if (subjectItems === undefined) this.#itemsBySubject.set(subject, [item]);
    else subjectItems.push(item);
    this.#itemCount += 1;
  }

  forget(subject: string): void {
    const subjectItems = this.#itemsBySubject.get(subject);
    if (subjectItems === undefined) return;
    this.#itemsBySubject.delete(subject);
    for (const item of subjectItems) {
      const transmitBucket = this.#bucketFor(item.transmits);
      transmitBucket.splice(positionOf(transmitBucket, item.order), 1);
      this.#itemCount -= 1;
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
    const takenItems: BroadcastItem[] = [];
    let bytesLeft = budget.bytes;
    for (const transmitBucket of this.#itemsByTransmits) {
      for (
        let i = transmitBucket.length - 1;
        i >= 0 && takenItems.length < budget.parts && bytesLeft >= MIN_ITEM_BYTES;
        i--
      ) {
        const item = transmitBucket[i] as BroadcastItem;
        if (item.bytes.length > bytesLeft) continue;
        bytesLeft -= item.bytes.length;
        transmitBucket.splice(i, 1);
        takenItems.push(item);
        write(item.bytes);
      }
    }
    for (const item of takenItems) this.#countSent(item, transmitLimit);
  }

  #countSent(item: BroadcastItem, transmitLimit: number): void {
    item.transmits += 1;
    if (item.transmits < transmitLimit) {
      this.#insert(item);
      return;
    }
    this.#itemCount -= 1;
    const subjectItems = this.#itemsBySubject.get(item.subject) as BroadcastItem[];
    if (subjectItems.length === 1) this.#itemsBySubject.delete(item.subject);
    else subjectItems.splice(subjectItems.indexOf(item), 1);
  }

  #insert(item: BroadcastItem): void {
    const transmitBucket = this.#bucketFor(item.transmits);
    transmitBucket.splice(positionOf(transmitBucket, item.order), 0, item);
  }

  #bucketFor(transmits: number): BroadcastItem[] {
    while (this.#itemsByTransmits.length <= transmits) this.#itemsByTransmits.push([]);
    return this.#itemsByTransmits[transmits] as BroadcastItem[];
  }
}

/**
 * Returns how often to send each update: `mult * ceil(log10(n + 1))`. That many copies reach all
 * `n` nodes with high probability (SWIM, section 5).
 */
export function transmitLimit(mult: number, clusterSize: number): number {
  return mult * Math.ceil(Math.log10(clusterSize + 1));
}

interface BroadcastItem {
  readonly subject: string;
  readonly bytes: Uint8Array;
  readonly order: number;
  transmits: number;
}

function positionOf(list: readonly BroadcastItem[], order: number): number {
  return partitionPoint(list, (item) => item.order < order);
}

/** No encoded update is smaller than this many bytes, so `take` stops when less space remains. */
const MIN_ITEM_BYTES = 8;
