import { type Linked, LinkedList, Queue } from '../../base/util/lists.ts';
import type { Hello } from '../wire/hello.ts';
import type { MemoryAccount } from './memory-budget.ts';

/**
 * Connection-level flow control and round-robin scheduling on the sending side. The calls of a
 * connection share this object, which holds the connection's credit (how many bytes the peer is
 * prepared to receive), the peer's limits, and the queue of senders that are ready.
 *
 * A sender with queued messages is in at most one list: the ready queue, the list that waits for
 * the connection's credit, or a list of its lane. A sender that is in no list is scheduled again
 * when its call gets credit or a new message, or has moved to the bulk lane.
 */
export class SendScheduler {
  /** How much may still be sent on the connection. */
  creditBytes = 0;
  /** The peer's limits. They are known once {@link open} has been called. */
  callCreditBytes = 0;
  maxMessageBytes: number = Number.POSITIVE_INFINITY;
  /** The memory held by all messages that are queued or only partly sent. */
  waitingBytes = 0;
  /** The queued bytes of single requests and responses, without stream items. */
  unaryQueuedBytes = 0;
  unaryQueuedCount = 0;
  /** The total number of bytes that queued senders have sent. */
  sentBytes = 0;
  /** The size of the message that was encoded last. */
  encodedBytes = 0;
  /**
   * Whether the peer's last grant of connection credit was 0 bytes. That is how the peer reports
   * that its unread messages hold all of the credit. If this is false, a lack of credit only means
   * that the network is slow.
   */
  isExhausted = false;
  /**
   * Whether a message is being encoded into an unfinished frame. Encoding can run the application's
   * getters, and any frame that they caused to be written would end up inside the unfinished one.
   */
  isEncoding = false;
  /** The connection's memory account, in which queued messages are counted. */
  readonly memory: MemoryAccount;
  readonly #onReady: () => void;
  readonly #burstBytes: number;
  readonly #readySenders = new Queue<Sender>();
  readonly #awaitingCredit = new LinkedList<Sender>();

  /**
   * `onReady` must schedule a flush. `burstBytes` limits how much the queued senders add to one
   * flush, so that input can be handled between flushes.
   */
  constructor(memory: MemoryAccount, onReady: () => void, burstBytes: number = DEFAULT_BURST_BYTES) {
    this.memory = memory;
    this.#onReady = onReady;
    this.#burstBytes = burstBytes;
  }

  /** Takes over the limits and the initial credit from the peer's HELLO. */
  open(hello: Hello): void {
    this.creditBytes = hello.connectionCreditBytes;
    this.callCreditBytes = hello.callCreditBytes;
    this.maxMessageBytes = hello.maxMessageBytes;
  }

  /** Adds credit that the peer has granted for the connection. Returns false on overflow. */
  addCredit(bytes: number): boolean {
    if (bytes > Number.MAX_SAFE_INTEGER - this.creditBytes) return false;
    this.creditBytes += bytes;
    this.isExhausted = bytes === 0;
    this.wake(this.#awaitingCredit);
    return true;
  }

  /**
   * Deducts the credit for one frame. Returns false, and deducts nothing, if there is not enough.
   */
  takeCredit(charge: number): boolean {
    if (this.creditBytes < charge) return false;
    this.creditBytes -= charge;
    return true;
  }

  /** Whether a sender can continue in the next flush. */
  get hasReady(): boolean {
    return this.#readySenders.length > 0;
  }

  add(sender: Sender): void {
    if (sender.isScheduled) return;
    sender.isScheduled = true;
    this.#readySenders.push(sender);
    this.#onReady();
  }

  /**
   * Serves the ready senders round-robin, until none can continue or the burst limit is reached.
   */
  run(): void {
    for (let budgetBytes = this.#burstBytes; budgetBytes > 0; ) {
      const sender = this.#nextReadySender();
      if (!sender) return;
      const stepOutcome = sender.step();
      this.sentBytes += sender.stepBytes;
      budgetBytes -= Math.max(MIN_STEP_BYTES, sender.stepBytes);
      if (stepOutcome === 'again') this.#readySenders.push(sender);
      else if (stepOutcome === 'connectionCredit') this.#awaitingCredit.push(sender);
      else if (stepOutcome === 'lane') sender.lane.awaitingDrain.push(sender);
      else sender.isScheduled = false;
      // When a sender's queue empties, its `onWritable` callback may queue another message at once.
      if (stepOutcome === 'done' && sender.hasWaiting) this.add(sender);
    }
  }

  /** Moves all senders from a list that waited for credit or for a lane to the ready queue. */
  wake(parked: LinkedList<Sender>): void {
    for (let sender = parked.shift(); sender; sender = parked.shift()) this.#readySenders.push(sender);
    if (this.hasReady) this.#onReady();
  }

  /** Moves a sender to the ready queue if it is waiting for the connection's credit. */
  stopAwaitingCredit(sender: Sender): void {
    if (sender.list !== this.#awaitingCredit) return;
    this.#awaitingCredit.remove(sender);
    this.#readySenders.push(sender);
    this.#onReady();
  }

  /** Empties the ready queue, because the connection has ended. */
  clear(): void {
    this.#readySenders.clear();
  }

  /**
   * Returns the next ready sender. Senders whose calls have ended are skipped without counting
   * against the burst limit. Otherwise a peer that cancels calls as fast as it makes them could
   * grow the queue without bound.
   */
  #nextReadySender(): Sender | undefined {
    let sender = this.#readySenders.shift();
    while (sender?.isStopped) {
      sender.isScheduled = false;
      sender = this.#readySenders.shift();
    }
    return sender;
  }
}

const DEFAULT_BURST_BYTES = 262_144;
/**
 * Each step counts as at least this many bytes against the burst limit, even if it sent nothing.
 */
const MIN_STEP_BYTES = 1_024;

/** The sending side of a call, as the scheduler sees it. */
export interface Sender extends Linked<Sender> {
  readonly lane: { readonly awaitingDrain: LinkedList<Sender> };
  /**
   * Whether the sender is in the ready queue, or is waiting for the connection's credit, for its
   * lane or for a send slot.
   */
  isScheduled: boolean;
  readonly isStopped: boolean;
  readonly hasWaiting: boolean;
  /** How much the last {@link step} sent. */
  readonly stepBytes: number;
  /**
   * Sends some fragments. Returns `again` if the sender can continue, `done` if it has nothing left
   * to send, and otherwise what it has to wait for.
   */
  step(): 'again' | 'callCredit' | 'connectionCredit' | 'lane' | 'done';
}

/**
 * A semaphore that limits how many multi-frame requests or responses are being sent at a time,
 * because the receiver must buffer each message until it is complete. Slots are given out in the
 * order in which the messages began on their lane, because a receiver that is short of memory
 * grants credit only to the oldest message.
 */
export class SendSlots {
  #slotsInUse = 0;
  readonly #waitingSenders = new LinkedList<Sender>();

  /**
   * Takes a slot, or queues the sender and returns false. A later {@link release} returns the
   * queued sender, which must then try again.
   */
  acquire(sender: Sender): boolean {
    if (this.#slotsInUse >= MAX_SEND_SLOTS) {
      this.#waitingSenders.push(sender);
      return false;
    }
    this.#slotsInUse++;
    return true;
  }

  /** Frees a slot, and returns the waiting sender that may acquire it next, if there is one. */
  release(): Sender | undefined {
    this.#slotsInUse--;
    return this.#waitingSenders.shift();
  }
}

/** With the default windows, this many messages use all of a connection's credit. */
const MAX_SEND_SLOTS = 16;
