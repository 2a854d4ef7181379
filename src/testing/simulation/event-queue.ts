/**
 * Virtual time: actions in the order of their moments, and of their scheduling when the moments are
 * equal. Nothing happens between two actions, so a quiet hour costs nothing.
 */
export class EventQueue {
  readonly #heap: ScheduledAction[] = [];
  #order = 0;
  #nowMs = 0;

  get nowMs(): number {
    return this.#nowMs;
  }

  /** Actions that wait, cancelled ones included. */
  get size(): number {
    return this.#heap.length;
  }

  /** Runs `action` after `delayMs`. */
  after(delayMs: number, action: () => void): ScheduledAction {
    this.#order += 1;
    const entry = new ScheduledAction(this.#nowMs + Math.max(0, delayMs), this.#order, action);
    this.#heap.push(entry);
    this.#up(this.#heap.length - 1);
    return entry;
  }

  /** Runs the next action if it is due until `limitMs`; false when there is none. */
  step(limitMs: number): boolean {
    for (;;) {
      const next = this.#heap[0];
      if (next === undefined || next.atMs > limitMs) return false;
      this.#pop();
      const { action } = next;
      if (action === undefined) continue;
      this.#nowMs = next.atMs;
      action();
      return true;
    }
  }

  /** Lets the clock stand at `atMs`, when nothing is due before. */
  advanceTo(atMs: number): void {
    this.#nowMs = Math.max(this.#nowMs, atMs);
  }

  #pop(): void {
    const last = this.#heap.pop() as ScheduledAction;
    if (this.#heap.length === 0) return;
    this.#heap[0] = last;
    this.#down(0);
  }

  #up(start: number): void {
    const heap = this.#heap;
    let index = start;
    const entry = heap[index] as ScheduledAction;
    while (index > 0) {
      const parent = (index - 1) >> 1;
      if (!isBefore(entry, heap[parent] as ScheduledAction)) break;
      heap[index] = heap[parent] as ScheduledAction;
      index = parent;
    }
    heap[index] = entry;
  }

  #down(start: number): void {
    const heap = this.#heap;
    let index = start;
    const entry = heap[index] as ScheduledAction;
    for (;;) {
      let child = 2 * index + 1;
      if (child >= heap.length) break;
      if (child + 1 < heap.length && isBefore(heap[child + 1] as ScheduledAction, heap[child] as ScheduledAction))
        child += 1;
      if (!isBefore(heap[child] as ScheduledAction, entry)) break;
      heap[index] = heap[child] as ScheduledAction;
      index = child;
    }
    heap[index] = entry;
  }
}

/** An action that waits. */
export class ScheduledAction {
  readonly atMs: number;
  /** The order of scheduling, which decides between actions at the same time. */
  readonly order: number;
  /** Undefined when cancelled. */
  action: (() => void) | undefined;

  constructor(atMs: number, order: number, action: () => void) {
    this.atMs = atMs;
    this.order = order;
    this.action = action;
  }

  /** Harmless when it ran or was cancelled before. */
  cancel(): void {
    this.action = undefined;
  }
}

function isBefore(a: ScheduledAction, b: ScheduledAction): boolean {
  return a.atMs === b.atMs ? a.order < b.order : a.atMs < b.atMs;
}

/**
 * Where the event loop of a process is blocked, which decides what comes first afterwards.
 *
 * | place | what the loop does next |
 * |---|---|
 * | `timer` | the timers that are due, then what waits in the sockets |
 * | `immediate` | the same |
 * | `io` | the rest of what it reads at once, then the timers that are due, then what waits in the sockets |
 */
export type StallPlace = 'timer' | 'immediate' | 'io';

/** Input that came while a node was blocked. */
export interface WaitingInput {
  readonly kind: 'timer' | 'datagram' | 'call';
  readonly action: () => void;
}

/**
 * The order in which a Node.js process handles what waited while its loop was blocked. A turn runs
 * the timers that are due, reads at most {@link READ_AT_ONCE} datagrams and everything from
 * connections, and then runs the immediates; the engine hears of a timer in an immediate, as
 * `cluster/swim-driver.ts` does it.
 */
export function orderAfterStall(waiting: readonly WaitingInput[], place: StallPlace): readonly WaitingInput[] {
  const timers = waiting.filter(({ kind }) => kind === 'timer');
  const readAtFirst = place === 'io' ? 2 * READ_AT_ONCE - 1 : READ_AT_ONCE;
  const early: WaitingInput[] = [];
  const late: WaitingInput[] = [];
  let datagrams = 0;
  for (const input of waiting) {
    if (input.kind === 'timer') continue;
    if (input.kind === 'datagram') datagrams += 1;
    (input.kind === 'call' || datagrams <= readAtFirst ? early : late).push(input);
  }
  return [...early, ...timers, ...late];
}

/**
 * How much of a block a process notices with a watch that ticks every 100 ms, as in
 * `cluster/swim-driver.ts`: 0 if it looks like a timer that is a little late. `sinceStartMs`: when
 * in the life of the process it began.
 */
export function noticedStallMs(stallMs: number, sinceStartMs: number): number {
  const lateMs = stallMs + (sinceStartMs % TICK_MS) - TICK_MS;
  return lateMs < TOLERANCE_MS ? 0 : lateMs;
}

/** Datagrams that libuv reads from one socket before it goes on. */
export const READ_AT_ONCE = 32;

const TICK_MS = 100;
const TOLERANCE_MS = 50;
