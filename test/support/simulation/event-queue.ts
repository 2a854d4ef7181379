/**
 * The event queue of a discrete-event simulation, implemented as a binary heap. Actions run in the
 * order of their due times, and actions with equal times in the order in which they were scheduled.
 * Virtual time jumps from one action to the next, so idle time costs nothing.
 */
export class EventQueue {
  readonly #heap: ScheduledAction[] = [];
  #lastSequence = 0;
  #nowMs = 0;

  get nowMs(): number {
    return this.#nowMs;
  }

  /** The number of queued actions, including cancelled ones that have not been removed yet. */
  get size(): number {
    return this.#heap.length;
  }

  /** Schedules `action` to run after `delayMs` milliseconds of virtual time. */
  after(delayMs: number, action: () => void): ScheduledAction {
    this.#lastSequence += 1;
    const entry = new ScheduledAction(this.#nowMs + Math.max(0, delayMs), this.#lastSequence, action);
    this.#heap.push(entry);
    this.#siftUp(this.#heap.length - 1);
    return entry;
  }

  /**
   * Runs the next action if it is due at or before `limitMs`. Returns false if there is no such
   * action.
   */
  step(limitMs: number): boolean {
    for (;;) {
      const nextAction = this.#heap[0];
      if (nextAction === undefined || nextAction.atMs > limitMs) return false;
      this.#pop();
      const { action } = nextAction;
      if (action === undefined) continue;
      this.#nowMs = nextAction.atMs;
      action();
      return true;
    }
  }

  /**
   * Moves the clock forward to `atMs` without running anything. No action may be due before that
   * time.
   */
  advanceTo(atMs: number): void {
    this.#nowMs = Math.max(this.#nowMs, atMs);
  }

  #pop(): void {
    const lastAction = this.#heap.pop() as ScheduledAction;
    if (this.#heap.length === 0) return;
    this.#heap[0] = lastAction;
    this.#siftDown(0);
  }

  #siftUp(start: number): void {
    const heap = this.#heap;
    let index = start;
    const entry = heap[index] as ScheduledAction;
    while (index > 0) {
      const parentIndex = (index - 1) >> 1;
      if (!isBefore(entry, heap[parentIndex] as ScheduledAction)) break;
      heap[index] = heap[parentIndex] as ScheduledAction;
      index = parentIndex;
    }
    heap[index] = entry;
  }

  #siftDown(start: number): void {
    const heap = this.#heap;
    let index = start;
    const entry = heap[index] as ScheduledAction;
    for (;;) {
      let childIndex = 2 * index + 1;
      if (childIndex >= heap.length) break;
      if (
        childIndex + 1 < heap.length &&
        isBefore(heap[childIndex + 1] as ScheduledAction, heap[childIndex] as ScheduledAction)
      )
        childIndex += 1;
      if (!isBefore(heap[childIndex] as ScheduledAction, entry)) break;
      heap[index] = heap[childIndex] as ScheduledAction;
      index = childIndex;
    }
    heap[index] = entry;
  }
}

/** An action in the {@link EventQueue}, which can be cancelled until it runs. */
export class ScheduledAction {
  readonly atMs: number;
  /** A sequence number, which orders the actions that are due at the same time. */
  readonly order: number;
  /** The function to run, or undefined if the action was cancelled. */
  action: (() => void) | undefined;

  constructor(atMs: number, order: number, action: () => void) {
    this.atMs = atMs;
    this.order = order;
    this.action = action;
  }

  /** Prevents the action from running. Does nothing if it has already run or was cancelled. */
  cancel(): void {
    this.action = undefined;
  }
}

function isBefore(a: ScheduledAction, b: ScheduledAction): boolean {
  return a.atMs === b.atMs ? a.order < b.order : a.atMs < b.atMs;
}

/**
 * The kind of callback in which a process's event loop is blocked. It determines the order in which
 * the delayed input is handled afterwards.
 *
 * | place | what the event loop handles next |
 * |---|---|
 * | `timer` | the timers that are due, then the data in the sockets |
 * | `immediate` | the same as for `timer` |
 * | `io` | the rest of the current batch of reads, then due timers, then the data in the sockets |
 */
export type StallPlace = 'timer' | 'immediate' | 'io';

/** A timer or message that was delayed because a node's event loop was blocked. */
export interface WaitingInput {
  readonly kind: 'timer' | 'datagram' | 'call';
  readonly action: () => void;
}

/**
 * Sorts delayed input into the order in which it would reach the engine of a real Node.js process
 * after a stall.
 *
 * One iteration of the event loop runs the due timers, reads at most {@link READ_AT_ONCE} datagrams
 * and all data from connections, and then runs the immediates. `cluster/links/swim-driver.ts` passes
 * timers to the engine in an immediate, so the engine sees them after that first batch of input.
 */
export function orderAfterStall(waiting: readonly WaitingInput[], place: StallPlace): readonly WaitingInput[] {
  const timers = waiting.filter(({ kind }) => kind === 'timer');
  const readAtFirst = place === 'io' ? 2 * READ_AT_ONCE - 1 : READ_AT_ONCE;
  const inputsBeforeTimers: WaitingInput[] = [];
  const inputsAfterTimers: WaitingInput[] = [];
  let datagramCount = 0;
  for (const input of waiting) {
    if (input.kind === 'timer') continue;
    if (input.kind === 'datagram') datagramCount += 1;
    (input.kind === 'call' || datagramCount <= readAtFirst ? inputsBeforeTimers : inputsAfterTimers).push(input);
  }
  return [...inputsBeforeTimers, ...timers, ...inputsAfterTimers];
}

/**
 * Returns the duration that a real node would measure for a stall. A real node measures how overdue
 * its earliest timer is (`cluster/links/swim-driver.ts`), so it misses the part of the stall before that
 * timer was due. `overdueMs` is that delay. Returns 0 if the timer is only slightly late.
 */
export function noticedStallMs(overdueMs: number): number {
  return overdueMs < STALL_TOLERANCE_MS ? 0 : overdueMs;
}

/** The number of datagrams that libuv reads from one socket in one iteration of the event loop. */
export const READ_AT_ONCE = 32;

const STALL_TOLERANCE_MS = 50;
