import type { RpcError } from '../errors/rpc-error.ts';
import type { AddressUse } from '../util/address-counts.ts';
import { metadataMemory } from '../wire/metadata.ts';
import type { CallConnection } from './connection.ts';
import type { AbandonedRequests, ServerLoad } from './method-table.ts';
import type { RelayedStreams } from './relayed-streams.ts';
import type { ServerCall } from './server-call.ts';
import type { WaitingRequests } from './waiting-requests.ts';

/** Decides whether a client's calls and messages fit into its share of the server's memory. The rules are stricter for a client without a certificate. */
export class MemoryShare {
  readonly #connection: CallConnection;
  readonly #waiting: WaitingRequests;
  readonly #relayed: RelayedStreams;
  readonly #load: ServerLoad;
  readonly #address: AddressUse | undefined;
  readonly #countRunning: () => number;
  readonly #isAnonymous: boolean;
  /** A little more than an idle server's share, so that new calls are refused before running ones fail. */
  readonly #mostBytes: number;
  /** By method, so that a handler that ignores its signal gets no other method refused. */
  #abandoned: Map<string, AbandonedRequests> | undefined;
  /** Encoded in vain in this turn of the event loop. */
  #unsentBytes = 0;

  constructor(connection: CallConnection, { waiting, relayed, load, address, countRunning }: MemoryShareParts) {
    this.#connection = connection;
    this.#waiting = waiting;
    this.#relayed = relayed;
    this.#load = load;
    this.#address = address;
    this.#countRunning = countRunning;
    this.#isAnonymous = connection.transport.peer.certificate === undefined;
    this.#mostBytes = this.#isAnonymous ? load.memory.fullShareBytes * 0.9 : Number.POSITIVE_INFINITY;
  }

  /** Whether there is room for a new call, if need be at the cost of relayed streams that have stalled. Otherwise it gets a {@link refusal}. */
  findRoom(): boolean {
    const { bytes, shareBytes } = this.#connection.memory;
    if (bytes <= 0 || this.#hasPlenty(0) || this.#usedBytes <= shareBytes) return true;
    this.#relayed.free(this.#usedBytes - shareBytes * LEFT_AFTER_FREEING);
    return this.#usedBytes <= this.#roomBytes;
  }

  /** The share. A client with a certificate may exceed it while the server uses less than half of its budget. */
  get #roomBytes(): number {
    const { bytes, budget, shareBytes } = this.#connection.memory;
    return this.#isAnonymous ? shareBytes : Math.max(shareBytes, budget.limitBytes / 2 - (budget.bytes - bytes));
  }

  /** Whether `bytes` more fit by any way of counting. That is true for most calls, and much quicker than the exact rules. */
  #hasPlenty(bytes: number): boolean {
    const { memory } = this.#connection;
    return memory.bytes + bytes + this.#countRunning() * CALL_BYTES <= memory.shareBytes;
  }

  refusal(): RpcError {
    return this.#load.memoryFull(this.#usedBytes);
  }

  /** Why `bytes` more may not go to a handler while cancelled calls keep much memory; undefined when they may. */
  abandonedRefusal(bytes: number, notTaken = true): RpcError | undefined {
    return this.#address && this.#load.abandonedRefusal(this.#address, bytes, notTaken);
  }

  /** Why there is no room for the rest of this call's message; undefined when there is. */
  refusalOfPart(call: ServerCall): RpcError | undefined {
    const { unfinished, memory } = this.#connection;
    if (memory.isAddressFull) return this.#load.addressMemoryFull(call.inbound === undefined);
    if (this.#isAnonymous) this.findRoom();
    const all = this.#isAnonymous ? this.#usedBytes : unfinished.bytes;
    // The oldest goes on however many others have begun, so that one completes.
    const bytes = unfinished.oldest === (call.whole ?? call.inbound) ? all - unfinished.bytes : all;
    return bytes > this.#roomBytes ? this.#load.memoryFull(bytes, call.inbound === undefined) : undefined;
  }

  /** Fails the call if its decoded message puts an anonymous client over its share. @throws RpcError with which the call ended */
  expectRoom(call: ServerCall, bytes: number): void {
    if (!this.#isAnonymous || bytes <= call.heldBytes) return;
    if (!this.#hasPlenty(bytes)) failWith(call, this.#refusalOfMessage(call, bytes));
    failWith(call, this.abandonedRefusal(bytes - call.heldBytes, false));
  }

  #refusalOfMessage(call: ServerCall, bytes: number): RpcError | undefined {
    const { memory, sending, overdueBytes } = this.#connection;
    const others = this.#callBytes - sending.waitingBytes - overdueBytes - call.heldBytes;
    const room = this.#leftForMessages(memory.shareBytes);
    const fits = others + Math.min(bytes, room / 2) <= room;
    return fits ? undefined : this.#load.memoryFull(others + this.#countRunning() * PLAIN_CALL_BYTES, false);
  }

  /** What the calls themselves leave of a share. Otherwise calls that began small could take a second one with their messages. */
  #leftForMessages(shareBytes: number): number {
    return Math.max(shareBytes - this.#countRunning() * PLAIN_CALL_BYTES, shareBytes * LEAST_FOR_MESSAGES);
  }

  /**
   * Fails a call of a client with a certificate if there is no room for its decoded request. The error is not `notTaken`, or the client would hold back the other
   * calls of the service too. @throws RpcError with which the call ended
   */
  admitCertified(call: ServerCall, bytes: number, isLarge: boolean): void {
    const kept = this.#abandoned?.get(call.method.name);
    if (isLarge && call.isFromGateway && this.#waiting.isFull) failWith(call, this.#load.memoryFull(this.#waiting.atWorkBytes, false));
    failWith(call, kept && this.#load.certifiedRefusal(call.method.name, kept, bytes));
    call.requestBytes = Math.ceil(bytes);
  }

  /** Counts the request of an abandoned call of a client with a certificate, or with less than 0 gives it back. */
  addAbandonedRequest(method: string, bytes: number): void {
    if (bytes === 0) return;
    this.#abandoned ??= new Map();
    const kept = this.#abandoned.get(method) ?? { bytes: 0, count: 0 };
    this.#abandoned.set(method, kept);
    this.#load.addAbandonedRequest(kept, bytes);
  }

  /**
   * Why an answer or item that is ready must not be encoded: the share is exceeded mostly by what is unread. One huge message does not count. The error is made later,
   * because thousands may be ready at once.
   */
  refusalOfAnswer(call: ServerCall): (() => RpcError) | undefined {
    const { memory } = this.#connection;
    memory.budget.relieve(memory.address);
    if (!this.#isAnonymous) return this.#refusalOfCertifiedAnswer(call);
    if (memory.bytes + this.#unsentBytes < this.#mostBytes * LEAST_FOR_MESSAGES) return undefined;
    const mostBytes = this.#leftForMessages(this.#mostBytes);
    if (memory.bytes > mostBytes) this.#relayed.free(memory.bytes - mostBytes * LEFT_AFTER_FREEING);
    const { sending, overdueBytes } = this.#connection;
    const bytes = memory.bytes + this.#unsentBytes;
    const unreadBytes = sending.waitingBytes + overdueBytes + this.#unsentBytes;
    const isFull = !call.isEnded && bytes > mostBytes && unreadBytes > Math.max(mostBytes / 2, 2 * sending.expectedBytes);
    return isFull ? () => this.#load.answerDropped(call.method.name, bytes) : undefined;
  }

  /** Just before the budget is exceeded, which would close the connection and lose all of its answers. */
  #refusalOfCertifiedAnswer(call: ServerCall): (() => RpcError) | undefined {
    const { memory, sending } = this.#connection;
    const { bytes, limitBytes } = memory.budget;
    const isFull = bytes > limitBytes * NEARLY_ALL && sending.singleBytes > limitBytes / 2 && !call.isEnded && call.outbound === undefined;
    return isFull ? () => this.#load.answerDropped(call.method.name, memory.bytes) : undefined;
  }

  /**
   * An answer was encoded and could not be sent. It counts as unread until the turn ends, or a client with a tiny `maxMessageBytes` could have thousands encoded at
   * once. It counts no more than one that can be sent, because the users of a gateway share its connection.
   */
  noteUnsent(bytes: number): void {
    if (!this.#isAnonymous) return;
    const endTurn = (): void => {
      this.#unsentBytes = 0;
    };
    if (this.#unsentBytes === 0) this.#connection.clock.afterInput(endTurn);
    this.#unsentBytes += Math.min(bytes + UNSENT_ERROR_BYTES, MOST_UNSENT_BYTES);
  }

  /** Sets how much memory the handler's current message uses. `isLarge`: further large requests may have to wait for it. */
  hold(call: ServerCall, bytes: number, isLarge = false): void {
    this.#connection.memory.add(bytes - call.heldBytes);
    this.#waiting.addAtWork((isLarge ? bytes : 0) - (call.isLarge ? call.heldBytes : 0));
    call.heldBytes = bytes;
    call.isLarge = isLarge;
  }

  /** A client can keep thousands of calls open that do nothing. */
  countMetadata(call: ServerCall, headBytes: number): void {
    call.metadataBytes = metadataMemory(call.metadata, headBytes);
    this.#connection.memory.add(call.metadataBytes);
  }

  /** What interceptors and further signals take until an anonymous client's handler ends. It is given back with the metadata. Fails a call that has waited, if the share is gone meanwhile. */
  countExtra(call: ServerCall, bytes: number): void {
    if (!this.#isAnonymous || call.isEnded) return;
    call.metadataBytes += bytes;
    const { memory } = this.#connection;
    memory.add(bytes);
    if (this.isFarExceeded) call.failNow(this.#load.memoryFull(this.#usedBytes, !call.isHandled));
  }

  /** Whether an anonymous client uses more than any call was admitted with. Then even its health checks are refused. */
  get isFarExceeded(): boolean {
    return this.#connection.memory.bytes > this.#mostBytes * LEAST_FOR_MESSAGES && this.#usedBytes > this.#load.memory.fullShareBytes * 1.1;
  }

  /**
   * What counts against the share. Answers to read and large requests at work keep the client's requests waiting instead. For an anonymous client
   * they count too, but only up to half of the share: one huge message must not get all other calls refused.
   */
  get #usedBytes(): number {
    const { memory, sending, overdueBytes } = this.#connection;
    const passing = sending.singleBytes + overdueBytes + this.#waiting.atWorkBytes;
    if (!this.#isAnonymous) return this.#callBytes - passing;
    return this.#callBytes - passing + Math.min(passing, memory.shareBytes / 2) + this.#countRunning() * CALL_BYTES;
  }

  /** Input that waits for its turn is no reason to refuse the calls in it. */
  get #callBytes(): number {
    const { memory, lanes } = this.#connection;
    return lanes.reduce((rest, lane) => rest - lane.heldBytes, memory.bytes);
  }
}

/** Ends the call and throws, if there is an error. */
function failWith(call: ServerCall, error: RpcError | undefined): void {
  if (error === undefined) return;
  call.failNow(error);
  throw error;
}

interface MemoryShareParts {
  readonly waiting: WaitingRequests;
  readonly relayed: RelayedStreams;
  readonly load: ServerLoad;
  /** Only of an anonymous client. */
  readonly address: AddressUse | undefined;
  /** The calls in flight, and cancelled ones whose handlers go on. */
  readonly countRunning: () => number;
}

/** The default `maxMessageBytes`. */
const MOST_UNSENT_BYTES = 4_194_304;
/** Failing a call takes about as long as encoding this much. */
const UNSENT_ERROR_BYTES = 32_768;

const NEARLY_ALL = 15 / 16;

/** Leaves room for the calls that come before stalled streams are searched again. */
const LEFT_AFTER_FREEING = 7 / 8;

/** The part of a share that is left for messages, however many calls run. */
const LEAST_FOR_MESSAGES = 1 / 6;

/** What a call takes with its signal and a simple handler that listens to it (3.7 KB on Node 20). */
const CALL_BYTES = 4_096;

/** What a call takes whose handler only waits. It limits messages, because failing a call that runs does more harm than refusing a new one. */
const PLAIN_CALL_BYTES = 3_072;
