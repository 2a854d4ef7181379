import { baseSuspicionMs, type SwimSettings } from './settings.ts';

/**
 * One suspicion of one node by this one: which nodes share it, and when it runs out. Times are
 * monotonic milliseconds.
 */
export class Suspicion {
  readonly #window: SuspicionWindow;
  readonly #accusers: Set<string>;
  #startedMs: number;
  #isSettled = false;

  constructor(window: SuspicionWindow, accuser: string, startedMs: number) {
    this.#window = window;
    this.#accusers = new Set([accuser]);
    this.#startedMs = startedMs;
  }

  /** When the node counts as failed if nothing more is heard. */
  get deadlineMs(): number {
    const confirmations = this.#isSettled ? this.#window.needed : this.#accusers.size - 1;
    return this.#startedMs + suspicionTimeoutMs(this.#window, confirmations);
  }

  /**
   * Adds an accuser. True if it is new and was still needed, so that it is worth telling others.
   */
  confirm(accuser: string): boolean {
    if (this.#accusers.has(accuser) || this.#accusers.size > this.#window.needed) return false;
    this.#accusers.add(accuser);
    return true;
  }

  /** Another node's suspicion ran out, which is as good as all confirmations. */
  settle(): void {
    this.#isSettled = true;
  }

  /** Moves the deadline by the time that this process was blocked and could hear no one refute. */
  shift(byMs: number): void {
    this.#startedMs += byMs;
  }
}

/** The bounds of a suspicion. */
interface SuspicionWindow {
  readonly minMs: number;
  readonly maxMs: number;
  /** Confirmations until `minMs` applies. */
  readonly needed: number;
}

/**
 * How long a suspicion lasts that `confirmations` others share: from `maxMs` with none down to
 * `minMs` with all that are needed. The scale is logarithmic, so that the first confirmation counts
 * most (Lifeguard, section IV.B).
 */
export function suspicionTimeoutMs(window: SuspicionWindow, confirmations: number): number {
  const { minMs, maxMs, needed } = window;
  if (needed === 0 || confirmations >= needed) return minMs;
  return maxMs - (maxMs - minMs) * (Math.log(confirmations + 1) / Math.log(needed + 1));
}

/**
 * How many others must confirm a suspicion before its shortest time applies: 2, or 0 if the cluster
 * has fewer other nodes.
 */
export function confirmationsNeeded(clusterSize: number): number {
  return clusterSize - 2 < CONFIRMATIONS ? 0 : CONFIRMATIONS;
}

/** Lifeguard's k, with the default suspicion multiplier: mult - 2. */
const CONFIRMATIONS = 2;

/** The shortest time that a node stays suspect: `baseMs * max(1, log10(clusterSize))`. */
export function suspicionMinMs(baseMs: number, clusterSize: number): number {
  return baseMs * Math.max(1, Math.log10(Math.max(1, clusterSize)));
}

/**
 * Nodes that one event cut off are noticed to be silent within this time of each other: twice the
 * shortest suspicion. In simulations of up to 200 nodes, 1.7 times was enough.
 */
export function lossWindowMs(settings: SwimSettings, clusterSize: number): number {
  return 2 * suspicionMinMs(baseSuspicionMs(settings), clusterSize);
}
