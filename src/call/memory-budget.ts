/**
 * What the peers of a server make it hold: parts of unfinished requests, unread messages, requests that wait, and answers that were not sent yet. All connections
 * share one limit. None may use more than an eighth of what is free, so what is left for the others shrinks, but never to nothing.
 */
export class MemoryBudget {
  /** What all accounts use together. */
  bytes = 0;
  readonly limitBytes: number;
  readonly #accounts = new Set<MemoryAccount>();

  constructor(limitBytes: number = Number.POSITIVE_INFINITY) {
    this.limitBytes = limitBytes;
  }

  /** How much one connection may use now. */
  get shareBytes(): number {
    return Math.max(0, this.limitBytes - this.bytes) / SHARES;
  }

  /** The share of a connection while nothing is used. */
  get fullShareBytes(): number {
    return this.limitBytes / SHARES;
  }

  /** An account for one connection. `onLargest` has to close the connection: the limit is exceeded, and no other uses as much. */
  open(onLargest: () => void): MemoryAccount {
    const account = new MemoryAccount(this, onLargest);
    this.#accounts.add(account);
    return account;
  }

  /** Closes the connections that use the most until the rest is within the limit. */
  relieve(): void {
    if (this.bytes > this.limitBytes) this.#closeLargest();
  }

  #closeLargest(): void {
    while (this.bytes > this.limitBytes) {
      let largest: MemoryAccount | undefined;
      for (const account of this.#accounts) if (largest === undefined || account.bytes > largest.bytes) largest = account;
      if (largest === undefined) return;
      largest.onLargest();
      this.close(largest);
    }
  }

  /** The connection has ended. Idempotent. */
  close(account: MemoryAccount): void {
    if (!this.#accounts.delete(account)) return;
    this.bytes -= account.bytes;
    account.budget = NO_LIMIT;
  }
}

/** What one connection uses of a {@link MemoryBudget}. */
export class MemoryAccount {
  bytes = 0;
  /** Another one once the connection has ended, when what is left of it counts no more. */
  budget: MemoryBudget;
  readonly onLargest: () => void;

  constructor(budget: MemoryBudget, onLargest: () => void) {
    this.budget = budget;
    this.onLargest = onLargest;
  }

  /** Less than 0 when memory is given back. */
  add(bytes: number): void {
    this.bytes += bytes;
    this.budget.bytes += bytes;
  }
}

const NO_LIMIT = new MemoryBudget();

const SHARES = 8;
