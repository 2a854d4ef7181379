/**
 * Records in shared memory whether each call has started in a worker thread, so that a call can be
 * moved to another thread without running twice.
 *
 * Each call has a cell, into which the server's thread writes the call's id. Either thread may then
 * change the cell once, with an atomic compare-and-swap: the worker thread to start the call, or
 * the server's thread to withdraw it. A withdrawn call therefore never runs in that thread, and the
 * cell remains accurate even if the thread dies. Cells are reused, but call ids are not.
 */
export class StartMarks {
  readonly #pages: Int32Array[] = [];
  readonly #free: number[] = [];

  /**
   * Allocates the cell for a new call, on the server's thread. If a new page of shared memory is
   * needed, it is passed to `share`, which must deliver it to {@link addPage} in the worker thread.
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

/** The id of a call, and the index of its cell in shared memory. */
export interface StartMark {
  readonly callId: number;
  readonly cell: number;
}

const PAGE_CELLS = 256;
