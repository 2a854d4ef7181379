import { type Linked, LinkedList, Queue } from '../../base/util/lists.ts';
import type { Hello } from '../wire/hello.ts';
import type { MemoryAccount } from './memory-budget.ts';

/**
 * What the calls of a connection share to send messages: the credit for all of them together, the
 * peer's limits, and a round-robin queue.
 *
 * A sender with waiting messages is in exactly one place: in that queue, in the list that waits for
 * connection credit, in one of its lane, or nowhere, until its own call gets credit or a new
 * message, or has moved to the bulk lane.
 */
export class SendScheduler {
  /** How much may still be sent on the connection. */
  creditBytes = 0;
  /** The peer's limits, known when it is {@link open}. */
  callCreditBytes = 0;
  maxMessageBytes: number = Number.POSITIVE_INFINITY;
  /** The memory of all messages that wait, or of which a part does. */
  waitingBytes = 0;
  /** The queued bytes of single requests and responses, without stream items. */
  unaryQueuedBytes = 0;
  unaryQueuedCount = 0;
  /** All that has left through the queue. */
  sentBytes = 0;
  /** The size of the message that was encoded last. */
  encodedBytes = 0;
  /**
   * The last grant was empty: unread messages hold all credit. Otherwise a lack of it means a slow
   * network.
   */
  isExhausted = false;
  /**
   * A frame is open, and getters of the application may run. Another frame would end up inside it.
   */
  isEncoding = false;
  /** Counts all that waits. */
  readonly memory: MemoryAccount;
  readonly #onReady: () => void;
  readonly #burstBytes: number;
  readonly #ready = new Queue<Sender>();
  readonly #awaitingCredit = new LinkedList<Sender>();

  /**
   * `onReady` asks for a flush. `burstBytes` is how much the waiting senders may add to one flush,
   * so that input is handled in between.
   */
  constructor(memory: MemoryAccount, onReady: () => void, burstBytes: number = DEFAULT_BURST_BYTES) {
    this.memory = memory;
    this.#onReady = onReady;
    this.#burstBytes = burstBytes;
  }

  /** The peer's HELLO came. */
  open(hello: Hello): void {
    this.creditBytes = hello.connectionCreditBytes;
    this.callCreditBytes = hello.callCreditBytes;
    this.maxMessageBytes = hello.maxMessageBytes;
  }

  /** The peer granted credit for the connection. False when it is more than can be counted. */
  addCredit(bytes: number): boolean {
    if (bytes > Number.MAX_SAFE_INTEGER - this.creditBytes) return false;
    this.creditBytes += bytes;
    this.isExhausted = bytes === 0;
    this.wake(this.#awaitingCredit);
    return true;
  }

  /** Takes credit for a message. False when there is not enough. */
  takeCredit(charge: number): boolean {
    if (this.creditBytes < charge) return false;
    this.creditBytes -= charge;
    return true;
  }

  /** Whether a sender can continue in the next flush. */
  get hasReady(): boolean {
    return this.#ready.length > 0;
  }

  add(sender: Sender): void {
    if (sender.isScheduled) return;
    sender.isScheduled = true;
    this.#ready.push(sender);
    this.#onReady();
  }

  /** Sends fragments until no sender can continue or this flush has sent its share. */
  run(): void {
    for (let budget = this.#burstBytes; budget > 0; ) {
      const sender = this.#nextReady();
      if (!sender) return;
      const outcome = sender.step();
      this.sentBytes += sender.stepBytes;
      budget -= Math.max(MIN_STEP_BYTES, sender.stepBytes);
      if (outcome === 'again') this.#ready.push(sender);
      else if (outcome === 'connectionCredit') this.#awaitingCredit.push(sender);
      else if (outcome === 'lane') sender.lane.awaitingDrain.push(sender);
      else sender.isScheduled = false;
      // What a drained sender wrote in reply may have queued it again.
      if (outcome === 'done' && sender.hasWaiting) this.add(sender);
    }
  }

  /** Lets senders continue that waited for credit or for their lane. */
  wake(parked: LinkedList<Sender>): void {
    for (let sender = parked.shift(); sender; sender = parked.shift()) this.#ready.push(sender);
    if (this.hasReady) this.#onReady();
  }

  /** Lets a sender continue if it waits for credit of the connection. */
  stopAwaitingCredit(sender: Sender): void {
    if (sender.list !== this.#awaitingCredit) return;
    this.#awaitingCredit.remove(sender);
    this.#ready.push(sender);
    this.#onReady();
  }

  /** The connection ended. */
  clear(): void {
    this.#ready.clear();
  }

  /**
   * Senders whose calls are over cost no budget: otherwise a peer that cancels as fast as it calls
   * could fill this queue without end.
   */
  #nextReady(): Sender | undefined {
    let sender = this.#ready.shift();
    while (sender?.isStopped) {
      sender.isScheduled = false;
      sender = this.#ready.shift();
    }
    return sender;
  }
}

const DEFAULT_BURST_BYTES = 262_144;
/** The least that a step counts for. */
const MIN_STEP_BYTES = 1_024;

/** The sending side of a call, as it is scheduled. */
export interface Sender extends Linked<Sender> {
  readonly lane: { readonly awaitingDrain: LinkedList<Sender> };
  /** Set while it waits in the queue, for credit of the connection, for its lane or for a slot. */
  isScheduled: boolean;
  readonly isStopped: boolean;
  readonly hasWaiting: boolean;
  /** How much the last {@link step} sent. */
  readonly stepBytes: number;
  /**
   * Sends some fragments. Returns what to do next: queue it again, or wait for credit of the call,
   * credit of the connection, or the lane.
   */
  step(): 'again' | 'callCredit' | 'connectionCredit' | 'lane' | 'done';
}

/**
 * A semaphore for requests and responses of several frames. A receiver keeps all that has come of a
 * message until it is complete, so only a few are under way at a time. They go in the order of
 * their lane, because the receiver may give credit only to the oldest.
 */
export class SendSlots {
  #taken = 0;
  readonly #waiting = new LinkedList<Sender>();

  /** False when the sender has to wait until {@link release} returns it. */
  acquire(sender: Sender): boolean {
    if (this.#taken >= MAX_SLOTS) {
      this.#waiting.push(sender);
      return false;
    }
    this.#taken++;
    return true;
  }

  /** Returns the sender that may acquire the slot next. */
  release(): Sender | undefined {
    this.#taken--;
    return this.#waiting.shift();
  }
}

/** With the default credits, so many use all that a connection may have under way. */
const MAX_SLOTS = 16;
