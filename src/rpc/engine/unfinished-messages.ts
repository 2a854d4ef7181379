import { type Linked, LinkedList } from '../../base/util/lists.ts';
import { type Frame, FrameFlag } from '../wire/frame.ts';
import type { FrameLane } from './lane.ts';
import type { ReceiveCredit } from './receive-credit.ts';
import { MessageAssembler } from './whole-message.ts';

/** A message whose last frame has not arrived yet, as {@link UnfinishedMessages} tracks it. */
export abstract class UnfinishedMessage implements Linked<UnfinishedMessage> {
  readonly callId: number;
  readonly message: MessageAssembler;
  protected readonly unfinished: UnfinishedMessages;
  protected readonly lane: FrameLane;
  list: LinkedList<UnfinishedMessage> | undefined;
  previous: UnfinishedMessage | undefined;
  next: UnfinishedMessage | undefined;
  /** Whether its stream has had a message of several frames before. */
  isContinuing = false;
  /** How much memory is counted for it. */
  countedBytes = 0;
  /** The message's length when `findStalled` last saw it grow, and how many checks ago that was. */
  seenLength = 0;
  missedChecks = 0;
  /** How many messages of the call have arrived. */
  #index = 0;
  #isPulled = false;
  /**
   * How many bytes the sender may send after a pulled message without using the connection's
   * credit.
   */
  #bonusBytes = 0;

  constructor(unfinished: UnfinishedMessages, lane: FrameLane, callId: number, message: MessageAssembler) {
    this.unfinished = unfinished;
    this.lane = lane;
    this.callId = callId;
    this.message = message;
  }

  /** Asks for the next message, or the rest of this one, if the connection has no credit for it. */
  pull(): void {
    const { credit } = this.unfinished;
    if (credit.isExhausted) this.sendPull(credit.bonusBytes);
  }

  /** Lets the next message, or the rest of this one, come without credit of the connection. */
  sendPull(bonusBytes: number): void {
    if (this.#isPulled) return;
    this.#isPulled = true;
    // The sender ignores a PULL for a message that it has already sent, and may still use the bonus
    // of an earlier PULL.
    this.#bonusBytes = Math.max(this.#bonusBytes, bonusBytes);
    this.lane.sendPull(this.callId, this.#index, bonusBytes);
  }

  /**
   * Call it for each MESSAGE frame. Returns false if the frame is flagged `PULLED`, but no PULL or
   * bonus covers it.
   */
  protected admit({ flags, charge }: Frame): boolean {
    if ((flags & FrameFlag.PULLED) !== 0 && !this.#isPulled) this.#bonusBytes -= charge;
    if ((flags & FrameFlag.MORE) === 0) {
      this.#index++;
      this.#isPulled = false;
    }
    return this.#bonusBytes >= 0;
  }

  /** Whether the sender waits for credit that it was not granted. */
  abstract get isHeldBack(): boolean;

  /** Grants the sender what was received, so that it can continue. */
  abstract releaseCredit(): void;
}

/**
 * The receiving side of a request or response that takes several frames. It cannot be read before
 * it is complete, so its credit is granted again at once, or when {@link UnfinishedMessages} allows
 * it.
 */
export class InboundWhole extends UnfinishedMessage {
  #window: number;
  #owed = 0;
  /**
   * Credit beyond the usual window, so that a large message does not wait for credit again and
   * again.
   */
  #advance = 0;

  constructor(unfinished: UnfinishedMessages, lane: FrameLane, callId: number) {
    const { callCreditBytes, maxMessageBytes } = unfinished.credit.settings;
    super(unfinished, lane, callId, new MessageAssembler(maxMessageBytes, unfinished.foresee));
    this.#window = callCreditBytes;
  }

  get isHeldBack(): boolean {
    return this.#owed * 2 >= this.unfinished.credit.settings.callCreditBytes;
  }

  /** Takes the first frame, which is free of charge; its data begins at `start`. */
  takeFirst(frame: Frame, start: number): 'complete' | 'partial' | 'tooLarge' {
    return this.#take(frame, start);
  }

  /** Takes a further fragment. */
  takeNext(frame: Frame): 'complete' | 'partial' | 'tooLarge' | 'overdrawn' {
    const { charge } = frame;
    this.#window -= charge;
    if (this.#window < 0 || !this.admit(frame)) return 'overdrawn';
    this.unfinished.credit.giveBack(charge);
    this.#owed += charge;
    const outcome = this.#take(frame, frame.start);
    if (outcome === 'partial' && this.isHeldBack && this.unfinished.mayGrow(this)) {
      if (this.#advance === 0) this.#takeAdvance();
      this.releaseCredit();
    }
    return outcome;
  }

  releaseCredit(): void {
    if (this.#owed === 0) return;
    this.#window += this.#owed;
    this.lane.sendCredit(this.callId, this.#owed);
    this.#owed = 0;
  }

  /** The call has ended: drops the fragments. */
  discard(): void {
    this.message.clear();
    this.unfinished.remove(this);
  }

  #takeAdvance(): void {
    const advance = this.unfinished.credit.settings.connectionCreditBytes / ADVANCE_SHARE;
    if (!this.unfinished.hasRoomFor(advance)) return;
    this.#advance = advance;
    this.#owed += advance;
    this.unfinished.count(this, advance);
  }

  #take(frame: Frame, start: number): 'complete' | 'partial' | 'tooLarge' {
    const wasPartial = this.message.isPartial;
    const outcome = this.message.add(frame, start);
    if (outcome === 'complete' && wasPartial) this.unfinished.noteComplete(this);
    if (outcome === 'partial') this.unfinished.count(this, this.#advance);
    else this.unfinished.remove(this);
    return outcome;
  }
}

/** A large message gets a quarter of the connection's credit in advance. */
const ADVANCE_SHARE = 4;

/**
 * Decides which incomplete messages of a connection get more credit. While they use more than the
 * budget together, only the oldest does: it completes, and the next one continues. So all of them
 * arrive, and their memory stays within the budget plus the credit that each began with.
 *
 * While the server's memory is full, only the oldest message of all its connections goes on. That
 * message is pulled, because the sender could spend the connection's credit on any other.
 */
export class UnfinishedMessages {
  readonly credit: ReceiveCredit;
  readonly #budgetBytes: number;
  readonly #messages = new LinkedList<UnfinishedMessage>();
  #bytes = 0;
  /** The size of the last message that was completed. */
  #lastBytes = 0;
  /**
   * How many bytes may be allocated in advance for messages of a predicted size. Only completed
   * messages add to it. Otherwise a peer could send the first few bytes of a message again and
   * again, and cause an allocation of megabytes each time.
   */
  #earnedBytes = 0;
  /**
   * Whether any message may be waiting for credit. Without this flag, ending thousands of messages
   * would scan all others each time.
   */
  #hasWaiting = false;
  /** Whether the oldest message was completed since the last `findStalled`. */
  #hasCompleted = false;

  constructor(credit: ReceiveCredit) {
    this.credit = credit;
    this.#budgetBytes = credit.settings.connectionCreditBytes * 4;
  }

  /** How much memory the incomplete messages use together. */
  get bytes(): number {
    return this.#bytes;
  }

  get oldest(): UnfinishedMessage | undefined {
    return this.#messages.first;
  }

  /**
   * Predicts that a new message is as large as the last one. Returns 0 for unknown if too little
   * was earned, or memory is short.
   */
  readonly foresee = (): number => {
    const bytes = this.#lastBytes;
    if (bytes > this.#earnedBytes || this.#bytes + bytes > this.#budgetBytes || !this.credit.memory.budget.isRoomy)
      return 0;
    this.#earnedBytes -= bytes;
    return bytes;
  };

  /** A request or response is complete. */
  noteComplete(whole: UnfinishedMessage): void {
    this.#lastBytes = whole.message.end;
    this.#earnedBytes = Math.min(this.#earnedBytes + this.#lastBytes, this.#budgetBytes);
    if (whole === this.oldest) this.#hasCompleted = true;
  }

  /**
   * A message has begun or grown. `ahead` is how much its sender may send beyond the usual window.
   */
  count(message: UnfinishedMessage, ahead = 0): void {
    if (message.list === undefined) {
      this.#messages.push(message);
      this.#queueOf(message).add(message);
      this.pullOldest();
    }
    this.#recount(message, MESSAGE_BYTES + message.message.partialBytes(ahead));
  }

  /**
   * Pulls the oldest messages, so that they complete while the connection has no credit. It pulls
   * only a few at a time, because the server may have no memory for more once those have arrived.
   */
  pullOldest(): void {
    let message = this.#messages.first;
    if (message === undefined) return;
    for (const exempt of this.#exempt()) exempt.sendPull(0);
    if (!this.credit.isExhausted) return;
    for (let i = 0; message && i < MAX_PULLED; i++, message = message.next) message.pull();
  }

  /**
   * Whether a message may get so much credit in advance: only while half of the budget is free, and
   * most of the server's memory.
   */
  hasRoomFor(bytes: number): boolean {
    return this.#bytes + bytes <= this.#budgetBytes / 2 && this.credit.memory.budget.isRoomy;
  }

  /** Whether a message may get more credit now. */
  mayGrow(message: UnfinishedMessage): boolean {
    const { memory } = this.credit;
    const mayGrow = memory.isShort()
      ? memory.mayComplete(message)
      : this.#bytes <= this.#budgetBytes || message === this.oldest;
    this.#hasWaiting ||= !mayGrow;
    return mayGrow;
  }

  /** A message is complete, or its call has ended. */
  remove(message: UnfinishedMessage): void {
    if (message.list === undefined) return;
    this.#messages.remove(message);
    this.#queueOf(message).delete(message);
    this.#recount(message, 0);
    this.resume();
  }

  /** Grants credit to the waiting messages that fit the memory budget now, oldest first. */
  resume(): void {
    this.pullOldest();
    if (!this.#hasWaiting) return;
    this.#hasWaiting = false;
    for (const exempt of this.#exempt()) if (exempt.isHeldBack) exempt.releaseCredit();
    for (let waiting = this.#messages.first; waiting; waiting = waiting.next) {
      if (!this.mayGrow(waiting)) return;
      if (waiting.isHeldBack) waiting.releaseCredit();
    }
  }

  /**
   * Returns the ids of the calls whose messages have not grown in more than `checks` calls of this
   * method, although their senders had credit. A message does not count as stalled while an older
   * one grows, because a sender may finish that one first.
   */
  findStalled(checks: number): number[] {
    const stalled: number[] = [];
    const { credit } = this;
    const exempt = this.#exempt();
    let isMoving = this.#hasCompleted || (credit.isUsedUp && credit.memory.withholdsCredit());
    const hasCompleted = this.#hasCompleted;
    this.#hasCompleted = false;
    for (let message = this.#messages.first; message; message = message.next) {
      const length = message.message.partialLength;
      const hasGrown = length - message.seenLength >= MIN_GROWTH_BYTES;
      if (hasGrown) message.seenLength = length;
      isMoving ||= hasGrown;
      // The sender of the later messages may be waiting to finish this one, for which it gets no
      // credit.
      isMoving ||= message.isHeldBack && credit.memory.isShort();
      const isExcused = exempt.includes(message) ? hasGrown || hasCompleted : isMoving || message.isHeldBack;
      message.missedChecks = isExcused ? 0 : message.missedChecks + 1;
      if (message.missedChecks > checks) stalled.push(message.callId);
    }
    // An exempt message that stalls blocks all connections. So all messages of this one fail, or
    // each would block them for another timeout.
    return exempt.some(({ missedChecks }) => missedChecks > checks) ? this.#callIds() : stalled;
  }

  /** The messages of this connection that still get credit while the server's memory is full. */
  #exempt(): readonly UnfinishedMessage[] {
    const { memory } = this.credit;
    if (!memory.isShort()) return NO_MESSAGES;
    const oldest = [memory.budget.continuing, memory.budget.beginning].map(
      (queue) => queue.values().next().value as UnfinishedMessage | undefined,
    );
    return oldest.filter(
      (message): message is UnfinishedMessage => message?.list === this.#messages && memory.mayComplete(message),
    );
  }

  #callIds(): number[] {
    const callIds: number[] = [];
    for (let message = this.#messages.first; message; message = message.next) callIds.push(message.callId);
    return callIds;
  }

  #queueOf({ isContinuing }: UnfinishedMessage): Set<object> {
    const { budget } = this.credit.memory;
    return isContinuing ? budget.continuing : budget.beginning;
  }

  #recount(message: UnfinishedMessage, bytes: number): void {
    const change = bytes - message.countedBytes;
    message.countedBytes = bytes;
    this.#bytes += change;
    this.credit.memory.addInput(change);
  }
}

/** A message that grows by less counts as stalled. */
const MIN_GROWTH_BYTES = 1_024;

const MAX_PULLED = 16;
const NO_MESSAGES: readonly UnfinishedMessage[] = [];

/** What an unfinished message takes besides its bytes: its call, and the lists it is in. */
const MESSAGE_BYTES = 1_024;
