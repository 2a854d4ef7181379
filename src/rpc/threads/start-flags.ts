/**
 * Records in shared memory whether each call has started in a worker thread, so that a call can be
 * moved to another thread without running twice.
 *
 * Each call has a cell, into which the server's thread writes the call's id. Either thread may then
 * change the cell once, with an atomic compare-and-swap: the worker thread to start the call, or
 * the server's thread to withdraw it. A withdrawn call therefore never runs in that thread, and the
 * cell remains accurate even if the thread dies. Cells are reused, but call ids are not.
 */
export class StartFlags {
  readonly #flagPages: Int32Array[] = [];
  readonly #freeCells: number[] = [];

  /**
   * Allocates the cell for a new call, on the server's thread. If a new page of shared memory is
   * needed, it is passed to `share`, which must deliver it to {@link addPage} in the worker thread.
   */
  allocate(callId: number, share: (page: Int32Array) => void): number {
    if (this.#freeCells.length === 0) {
      const firstCellIndex = this.#flagPages.length * CELLS_PER_PAGE;
      const flagPage = new Int32Array(new SharedArrayBuffer(CELLS_PER_PAGE * Int32Array.BYTES_PER_ELEMENT));
      for (let index = 0; index < CELLS_PER_PAGE; index++) this.#freeCells.push(firstCellIndex + index);
      this.addPage(flagPage);
      share(flagPage);
    }
    const cellIndex = this.#freeCells.pop() as number;
    Atomics.store(this.#pageOf(cellIndex), cellIndex % CELLS_PER_PAGE, callId);
    return cellIndex;
  }

  addPage(page: Int32Array): void {
    this.#flagPages.push(page);
  }

  /**
   * Marks the call as started, in the worker thread. Returns false if the call was withdrawn and
   * must not run.
   */
  begin({ cell, callId }: StartFlag): boolean {
    return Atomics.compareExchange(this.#pageOf(cell), cell % CELLS_PER_PAGE, callId, -callId) === callId;
  }

  /**
   * Withdraws the call, on the server's thread, so that the worker thread never starts it. Returns
   * false if the call has already started.
   */
  withdraw({ cell, callId }: StartFlag): boolean {
    return Atomics.compareExchange(this.#pageOf(cell), cell % CELLS_PER_PAGE, callId, 0) !== -callId;
  }

  hasBegun({ cell, callId }: StartFlag): boolean {
    return Atomics.load(this.#pageOf(cell), cell % CELLS_PER_PAGE) === -callId;
  }

  /** On the server's thread: frees the cell of a call that has ended or was withdrawn. */
  release({ cell }: StartFlag): void {
    this.#freeCells.push(cell);
  }

  #pageOf(cell: number): Int32Array {
    return this.#flagPages[Math.floor(cell / CELLS_PER_PAGE)] as Int32Array;
  }
}

/** The id of a call, and the index of its cell in shared memory. */
export interface StartFlag {
  readonly callId: number;
  readonly cell: number;
}

const CELLS_PER_PAGE = 256;
