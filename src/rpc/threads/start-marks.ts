/**
 * Whether the calls of a thread have begun, in memory that both threads share.
 *
 * Each call has a cell. The server's thread writes the id of the call there, and then either side
 * may change it, once and atomically: the service's thread to begin the call, or the server's
 * thread to withdraw it. So a withdrawn call never runs there, even if the thread lives on, and the
 * cell still tells the truth after the thread has died. A cell is used again, but an id is not.
 */
export class StartMarks {
  readonly #pages: Int32Array[] = [];
  readonly #free: number[] = [];

  /**
   * On the server's thread: returns the cell of a new call. `share` gets new memory, for
   * {@link addPage} of the other side.
   */
  offer(callId: number, share: (page: Int32Array) => void): number {
    if (this.#free.length === 0) {
      const first = this.#pages.length * PAGE_CELLS;
      const page = new Int32Array(new SharedArrayBuffer(PAGE_CELLS * Int32Array.BYTES_PER_ELEMENT));
      for (let index = 0; index < PAGE_CELLS; index++) this.#free.push(first + index);
      this.addPage(page);
      share(page);
    }
    const cell = this.#free.pop() as number;
    Atomics.store(this.#pageOf(cell), cell % PAGE_CELLS, callId);
    return cell;
  }

  addPage(page: Int32Array): void {
    this.#pages.push(page);
  }

  /**
   * On the service's thread: marks the call as begun. Returns false if the call was withdrawn, and
   * must not run.
   */
  begin({ cell, callId }: StartMark): boolean {
    return Atomics.compareExchange(this.#pageOf(cell), cell % PAGE_CELLS, callId, -callId) === callId;
  }

  /**
   * On the server's thread: makes sure that the call never begins. Returns false if it has begun.
   */
  withdraw({ cell, callId }: StartMark): boolean {
    return Atomics.compareExchange(this.#pageOf(cell), cell % PAGE_CELLS, callId, 0) !== -callId;
  }

  hasBegun({ cell, callId }: StartMark): boolean {
    return Atomics.load(this.#pageOf(cell), cell % PAGE_CELLS) === -callId;
  }

  /** On the server's thread: frees the cell of a call that has ended or was withdrawn. */
  release({ cell }: StartMark): void {
    this.#free.push(cell);
  }

  #pageOf(cell: number): Int32Array {
    return this.#pages[Math.floor(cell / PAGE_CELLS)] as Int32Array;
  }
}

/** A call and its cell. */
export interface StartMark {
  readonly callId: number;
  readonly cell: number;
}

const PAGE_CELLS = 256;
