import { baseSuspicionMs, type SwimSettings } from './settings.ts';

/**
 * Tracks the local node's suspicion of one member: which nodes have confirmed it, and when it
 * expires. The timeout shrinks with each confirmation (Lifeguard's dynamic suspicion timeout).
 * Times are monotonic milliseconds.
 */
export class Suspicion {
  readonly #window: SuspicionWindow;
  readonly #accusers: Set<string>;
  #startedMs: number;
  #isFullyConfirmed = false;

  constructor(window: SuspicionWindow, accuser: string, startedMs: number) {
    this.#window = window;
    this.#accusers = new Set([accuser]);
    this.#startedMs = startedMs;
  }

  /**
   * When the member will be declared failed, unless a refutation or another confirmation arrives.
   */
  get deadlineMs(): number {
    const confirmations = this.#isFullyConfirmed ? this.#window.needed : this.#accusers.size - 1;
    return this.#startedMs + suspicionTimeoutMs(this.#window, confirmations);
  }

  /**
   * Records that another node also suspects the member. Returns true if the accuser is new and more
   * confirmations were still needed, in which case the caller gossips the confirmation.
   */
  confirm(accuser: string): boolean {
    if (this.#accusers.has(accuser) || this.#accusers.size > this.#window.needed) return false;
    this.#accusers.add(accuser);
    return true;
  }

  /**
   * Reduces the timeout to its minimum, because another node has already declared the member
   * failed. That report counts as all the needed confirmations.
   */
  settle(): void {
    this.#isFullyConfirmed = true;
  }

  /**
   * Postpones the deadline by `byMs`, the time for which the event loop was blocked and could not
   * receive a refutation.
   */
  shift(byMs: number): void {
    this.#startedMs += byMs;
  }
}

interface SuspicionWindow {
  readonly minMs: number;
  readonly maxMs: number;
  /** The number of confirmations at which the duration reaches `minMs`. */
  readonly needed: number;
}

/**
 * Returns how long a suspicion lasts when `confirmations` other nodes have confirmed it. The
 * duration falls from `maxMs` without confirmations to `minMs` with all that are needed. The scale
 * is logarithmic, so the first confirmation has the largest effect (Lifeguard, section IV.B).
 */
export function suspicionTimeoutMs(window: SuspicionWindow, confirmations: number): number {
  const { minMs, maxMs, needed } = window;
  if (needed === 0 || confirmations >= needed) return minMs;
  return maxMs - (maxMs - minMs) * (Math.log(confirmations + 1) / Math.log(needed + 1));
}

/**
 * Returns how many other nodes must confirm a suspicion before its minimum duration applies. The
 * number is 2. In a cluster of fewer than four nodes it is 0, because the accuser and the suspect
 * cannot confirm, which leaves too few nodes.
 */
export function confirmationsNeeded(clusterSize: number): number {
  return clusterSize - 2 < CONFIRMATIONS_NEEDED ? 0 : CONFIRMATIONS_NEEDED;
}

/** Lifeguard's parameter K. The value is the default `suspicionMult` minus 2. */
const CONFIRMATIONS_NEEDED = 2;

/** Returns the minimum duration of a suspicion: `baseMs * max(1, log10(clusterSize))`. */
export function suspicionMinMs(baseMs: number, clusterSize: number): number {
  return baseMs * Math.max(1, Math.log10(Math.max(1, clusterSize)));
}

/**
 * Returns the time window within which the local node notices the silence of all nodes that a
 * single network failure has cut off. The window is twice the minimum duration of a suspicion. In
 * simulations of up to 200 nodes, a factor of 1.7 was enough.
 */
export function lossWindowMs(settings: SwimSettings, clusterSize: number): number {
  return 2 * suspicionMinMs(baseSuspicionMs(settings), clusterSize);
}
