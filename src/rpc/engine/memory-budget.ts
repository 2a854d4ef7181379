import type { Clock } from '../../base/interfaces/environment.ts';

/**
 * Counts the bytes that a server buffers for all its clients, and applies backpressure when they
 * exceed `maxBufferedBytes`. There are three levels:
 *
 * - Full: the total is above the limit. Senders get no more credit, except for the oldest
 *   unfinished message.
 * - Busy: the total is above the limit even without the waiting input. The oldest message gets no
 *   credit either, and no handler is started for a complete request.
 * - Overdrawn: the total without the unsent output is above twice the limit. Calls that would need
 *   more memory fail.
 *
 * Waiting input is counted separately, because it is freed only by being completed and handled. If
 * it counted towards "busy", it would block itself forever. For the same reason, uploads that are
 * already in progress get credit before new ones.
 */
export class MemoryBudget {
  /** The total number of bytes that are counted against the limit. */
  bytes = 0;
  /** The part of `bytes` that is input waiting for its remaining frames or for its handler. */
  inputBytes = 0;
  /**
   * The part of `inputBytes` that is the most recent message of each client stream, which the
   * handler is assumed to keep while it waits for the next one.
   */
  keptBytes = 0;
  /** The part of `bytes` that is responses and stream items waiting to be sent. */
  outputBytes = 0;
  /**
   * The total by which the flow control windows of streams have grown. This is only a promise of
   * memory: `bytes` counts the data once it arrives.
   */
  lentBytes = 0;
  readonly limitBytes: number;
  /**
   * The unfinished messages of all connections, oldest first. `continuing` holds the messages of
   * streams that have already delivered a multi-frame message, and `beginning` holds all others.
   */
  readonly continuing: Set<object> = new Set();
  readonly beginning: Set<object> = new Set();
  readonly #clock: Pick<Clock, 'afterInput'> | undefined;
  readonly #onGrowth: ((bytes: number) => void) | undefined;
  #waitingAccounts = new Set<MemoryAccount>();
  #isWakeDue = false;

  /**
   * `clock` is needed only if there is a limit. `onGrowth` gets the total whenever it has grown.
   */
  constructor(
    limitBytes: number = Number.POSITIVE_INFINITY,
    clock?: Pick<Clock, 'afterInput'>,
    onGrowth?: (bytes: number) => void,
  ) {
    this.#onGrowth = onGrowth;
    this.limitBytes = limitBytes;
    this.#clock = clock;
  }

  get isFull(): boolean {
    return this.bytes > this.limitBytes;
  }

  get isBusy(): boolean {
    return this.bytes - this.inputBytes > this.limitBytes;
  }

  get isOverdrawn(): boolean {
    return this.bytes - this.outputBytes > 2 * this.limitBytes;
  }

  /**
   * Whether so much output is unsent that a new response must fail rather than queue behind other
   * unread output of its connection.
   */
  get isOutputFull(): boolean {
    return this.outputBytes > maxOutputBytes(this.limitBytes);
  }

  /**
   * Whether connections are denied credit because the budget is full. Credit is withheld only if
   * waiting can free memory, that is, if handlers will end or an unfinished message can complete.
   */
  get withholdsCredit(): boolean {
    return (
      this.isFull && (this.isBusy || this.continuing.size > 0 || (this.beginning.size > 0 && this.#mayStartNewMessage))
    );
  }

  /** Whether this unfinished message gets credit although the budget is full. */
  mayComplete(message: object): boolean {
    if (this.isBusy) return false;
    return firstOf(this.continuing) === message || (firstOf(this.beginning) === message && this.#mayStartNewMessage);
  }

  /**
   * Whether a new upload or request may finish its first large message while the budget is full.
   * That is allowed while the messages that stream handlers keep use at most a quarter of the
   * limit. The threshold is low because the waiting messages need memory too: each holds what has
   * arrived so far, including what its initial credit allowed.
   */
  get #mayStartNewMessage(): boolean {
    return this.keptBytes <= this.limitBytes / 4;
  }

  /**
   * Whether less than a quarter of the budget is used, so that memory may be committed in advance.
   */
  get isMostlyFree(): boolean {
    return this.bytes < this.limitBytes / 4;
  }

  /**
   * How many more bytes the windows of streams may grow by. Growth stops when `bytes` and
   * `lentBytes` together reach a quarter of the limit.
   */
  get lendableBytes(): number {
    return Math.floor(this.limitBytes / 4) - this.bytes - this.lentBytes;
  }

  /** Counts `bytes` more of memory. Pass a negative number when memory is freed. */
  add(bytes: number): void {
    this.bytes += bytes;
    if (bytes > 0) this.#onGrowth?.(this.bytes);
    if (bytes < 0 && this.#waitingAccounts.size > 0) this.#wakeSoon();
  }

  /** Like {@link add}, but also counts the bytes as waiting input. */
  addInput(bytes: number): void {
    this.inputBytes += bytes;
    this.add(bytes);
  }

  /**
   * Registers a connection's account that is waiting for memory. The account is woken once, after
   * the event loop has handled pending input. If it registers again while it is being woken, the
   * next wake-up comes only after memory has been freed. That avoids a busy loop.
   */
  wait(account: MemoryAccount): void {
    if (this.#waitingAccounts.has(account)) return;
    this.#waitingAccounts.add(account);
    if (!account.isWaking) this.#wakeSoon();
  }

  #wakeSoon(): void {
    if (this.#isWakeDue) return;
    this.#isWakeDue = true;
    this.#clock?.afterInput(this.#wakeAccounts);
  }

  /**
   * Wakes the waiting accounts. The order is rotated, so that a different connection goes first
   * each time.
   */
  readonly #wakeAccounts = (): void => {
    const waitingAccounts = [...this.#waitingAccounts];
    this.#waitingAccounts = new Set();
    this.#isWakeDue = false;
    for (const account of [...waitingAccounts.slice(1), ...waitingAccounts.slice(0, 1)]) account.wake();
  };
}

/**
 * Returns how many bytes of responses may wait to be read. A handler that is already running cannot
 * be kept from producing its response, so this is far above the memory limit. Its only purpose is
 * to keep a client that reads nothing from using up all memory.
 */
export function maxOutputBytes(limitBytes: number): number {
  return Math.max(2 * limitBytes, 2 ** 30);
}

function firstOf<T>(items: ReadonlySet<T>): T | undefined {
  return items.values().next().value;
}

/** What one connection uses of a {@link MemoryBudget}. */
export class MemoryAccount {
  bytes = 0;
  /** See {@link MemoryBudget.lentBytes}. */
  lentBytes = 0;
  /**
   * The budget that this account is charged to. When the connection ends, it is replaced by a new
   * unlimited budget, so that later changes no longer affect the server's budget.
   */
  budget: MemoryBudget;
  /**
   * Whether multi-frame requests of this connection are waiting for their handlers. Credit is
   * withheld then, so that further large requests wait at the client.
   */
  hasLargePendingRequests = false;
  isWaking = false;
  #inputBytes = 0;
  readonly #onMemoryAvailable: () => void;

  /** `onMemoryAvailable` must resume the connection's work that was waiting for memory. */
  constructor(budget: MemoryBudget, onMemoryAvailable: () => void) {
    this.budget = budget;
    this.#onMemoryAvailable = onMemoryAvailable;
  }

  /** Counts `bytes` more of memory. Pass a negative number when memory is freed. */
  add(bytes: number): void {
    this.bytes += bytes;
    this.budget.add(bytes);
  }

  /** See {@link MemoryBudget.addInput}. */
  addInput(bytes: number): void {
    this.bytes += bytes;
    this.#inputBytes += bytes;
    this.budget.addInput(bytes);
  }

  /** Like {@link add}, but also counts the bytes as unsent output. */
  addOutput(bytes: number): void {
    this.budget.outputBytes += bytes;
    this.add(bytes);
  }

  /**
   * Records that a stream's window has grown by `bytes`, which is negative when it is given back.
   */
  addLoan(bytes: number): void {
    this.lentBytes += bytes;
    this.budget.lentBytes += bytes;
  }

  /**
   * Returns whether the connection must not be granted credit now. If so, `onMemoryAvailable` is
   * called when that may have changed.
   */
  withholdsCredit(): boolean {
    return this.isShort() && (this.hasLargePendingRequests || this.budget.withholdsCredit);
  }

  /**
   * Returns whether the connection's unfinished messages are denied credit, except those for which
   * {@link mayComplete} is true. If so, `onMemoryAvailable` is called when that may have changed.
   */
  isShort(): boolean {
    if (!this.budget.isFull) return this.hasLargePendingRequests;
    this.budget.wait(this);
    return true;
  }

  /**
   * Returns whether the budget is busy. If so, `onMemoryAvailable` is called when that may have
   * changed.
   */
  mustWait(): boolean {
    if (!this.budget.isBusy) return false;
    this.budget.wait(this);
    return true;
  }

  mayComplete(message: object): boolean {
    return !this.hasLargePendingRequests && this.budget.mayComplete(message);
  }

  /** Resumes the connection's work that was waiting for memory. */
  wake(): void {
    this.isWaking = true;
    this.#onMemoryAvailable();
    this.isWaking = false;
  }

  /** Returns all of the account's memory to the budget, because the connection has ended. */
  close(): void {
    this.addLoan(-this.lentBytes);
    this.budget.addInput(-this.#inputBytes);
    this.budget.add(this.#inputBytes - this.bytes);
    this.budget = new MemoryBudget();
  }
}
