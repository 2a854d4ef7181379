import type { Clock } from '../../base/interfaces/environment.ts';

/**
 * Bytes buffered for all clients of a server, limited by `maxBufferedBytes`. Above the limit
 * senders wait:
 *
 * | state | when | then |
 * |---|---|---|
 * | full | the total is above the limit | no credit is given, except for the oldest unfinished message |
 * | busy | it is so even without the input that waits | the oldest message waits too, and no handler of a complete request starts |
 * | overdrawn | without responses, it is above twice the limit | calls that would add to it fail |
 *
 * Waiting input is counted apart, because only its progress frees it: it must not keep itself
 * waiting. For the same reason uploads that are under way go on before others begin.
 */
export class MemoryBudget {
  /** Everything that is counted. */
  bytes = 0;
  /** The part of that which waits for more input or for its handler. */
  inputBytes = 0;
  /**
   * The part of the input that handlers of streams keep while they wait for more: their last
   * messages.
   */
  keptBytes = 0;
  /** Responses and items that were not sent yet. */
  outputBytes = 0;
  /** By how much the windows of streams have grown. Only data that fills them counts in `bytes`. */
  lentBytes = 0;
  readonly limitBytes: number;
  /**
   * The unfinished messages of all connections, oldest first: of streams that keep a large message
   * already, and all others.
   */
  readonly continuing: Set<object> = new Set();
  readonly beginning: Set<object> = new Set();
  readonly #clock: Pick<Clock, 'afterInput'> | undefined;
  #waiting = new Set<MemoryAccount>();
  #isWakeDue = false;

  /** Without a limit, no clock is needed. */
  constructor(limitBytes: number = Number.POSITIVE_INFINITY, clock?: Pick<Clock, 'afterInput'>) {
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

  /** Whether no further response may wait behind an unread one. */
  get isOutputFull(): boolean {
    return this.outputBytes > maxOutputBytes(this.limitBytes);
  }

  /**
   * Whether connections get no credit. That would free nothing unless an unfinished message can
   * complete meanwhile, or handlers end.
   */
  get withholdsCredit(): boolean {
    return this.isFull && (this.isBusy || this.continuing.size > 0 || (this.beginning.size > 0 && this.#mayBegin));
  }

  /** Whether this unfinished message gets credit although the budget is full. */
  mayComplete(message: object): boolean {
    if (this.isBusy) return false;
    return firstOf(this.continuing) === message || (firstOf(this.beginning) === message && this.#mayBegin);
  }

  /**
   * A quarter, because the messages that have begun keep their memory while they wait, with the
   * credit that they had.
   */
  get #mayBegin(): boolean {
    return this.keptBytes <= this.limitBytes / 4;
  }

  /** Whether so little is used that memory may be promised before it is needed. */
  get isRoomy(): boolean {
    return this.bytes < this.limitBytes / 4;
  }

  /**
   * How much more the windows may grow, until `bytes` and `lentBytes` are a quarter of the limit.
   */
  get lendableBytes(): number {
    return Math.floor(this.limitBytes / 4) - this.bytes - this.lentBytes;
  }

  /** Less than 0 when memory is given back. */
  add(bytes: number): void {
    this.bytes += bytes;
    if (bytes < 0 && this.#waiting.size > 0) this.#wakeSoon();
  }

  /** Like {@link add}, for input that waits. */
  addInput(bytes: number): void {
    this.inputBytes += bytes;
    this.add(bytes);
  }

  /**
   * Calls `onRelief` of the account once: soon, or, when this is called from there, after memory
   * was given back.
   */
  wait(account: MemoryAccount): void {
    if (this.#waiting.has(account)) return;
    this.#waiting.add(account);
    if (!account.isWaking) this.#wakeSoon();
  }

  #wakeSoon(): void {
    if (this.#isWakeDue) return;
    this.#isWakeDue = true;
    this.#clock?.afterInput(this.#wake);
  }

  /** A different connection goes first each time. */
  readonly #wake = (): void => {
    const waiting = [...this.#waiting];
    this.#waiting = new Set();
    this.#isWakeDue = false;
    for (const account of [...waiting.slice(1), ...waiting.slice(0, 1)]) account.wake();
  };
}

/**
 * How much finished work may wait to be read. Handlers that run cannot be held back, so this is far
 * above the limit, and only keeps a client that reads nothing from taking all memory.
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
   * A new one without a limit once the connection has ended, when what is left of it counts no
   * more.
   */
  budget: MemoryBudget;
  /**
   * Requests that needed credit wait for their handlers, so further ones had better wait at the
   * client.
   */
  hasLargePendingRequests = false;
  isWaking = false;
  #inputBytes = 0;
  readonly #onRelief: () => void;

  /** `onRelief` continues what has waited for memory. */
  constructor(budget: MemoryBudget, onRelief: () => void) {
    this.budget = budget;
    this.#onRelief = onRelief;
  }

  /** Less than 0 when memory is given back. */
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

  /** Like {@link add}, for responses and items. */
  addOutput(bytes: number): void {
    this.budget.outputBytes += bytes;
    this.add(bytes);
  }

  /** Less than 0 when a stream repays what it has borrowed. */
  addLoan(bytes: number): void {
    this.lentBytes += bytes;
    this.budget.lentBytes += bytes;
  }

  /**
   * Whether the connection gets no credit now. If so, `onRelief` follows when that may have
   * changed.
   */
  withholdsCredit(): boolean {
    return this.isShort() && (this.hasLargePendingRequests || this.budget.withholdsCredit);
  }

  /** The same for its unfinished messages, except one that {@link mayComplete}. */
  isShort(): boolean {
    if (!this.budget.isFull) return this.hasLargePendingRequests;
    this.budget.wait(this);
    return true;
  }

  /** Whether the budget is busy. If so, `onRelief` follows when that may have changed. */
  mustWait(): boolean {
    if (!this.budget.isBusy) return false;
    this.budget.wait(this);
    return true;
  }

  mayComplete(message: object): boolean {
    return !this.hasLargePendingRequests && this.budget.mayComplete(message);
  }

  /** Continues what has waited. */
  wake(): void {
    this.isWaking = true;
    this.#onRelief();
    this.isWaking = false;
  }

  /** The connection has ended. */
  close(): void {
    this.addLoan(-this.lentBytes);
    this.budget.addInput(-this.#inputBytes);
    this.budget.add(this.#inputBytes - this.bytes);
    this.budget = new MemoryBudget();
  }
}
