import { failedCall, rejectCall } from '../../base/errors/failed-call.ts';
import type { RpcError } from '../../base/errors/rpc-error.ts';
import { ByteReader } from '../../base/util/byte-reader.ts';
import { type DeadlineEntry, NOT_IN_HEAP } from '../../base/util/deadlines.ts';
import type { CallEnvironment } from '../engine/call-settings.ts';
import type { InboundMessages, InboundReader } from '../engine/inbound.ts';
import type { Codec } from '../wire/method.ts';
import { DONE, type Pulled, PullIterator } from './iteration.ts';
import { forApplication } from './shared-memory.ts';

/** What a reader tells its call. */
export interface MessageReaderEvents {
  /** On a client: the method, which the errors of the reader then name. */
  readonly calledMethod?: string;
  /** The application left the stream before its end. */
  onAbandoned(): void;
  /** A message could not be read. Returns the error that the iterator throws. */
  onMalformed(error: unknown): RpcError;
  /** Limits the wait for an asynchronous schema. */
  waitForSchema?<T>(checked: Promise<T>): Promise<T>;
}

/**
 * The messages of a stream as an async iterator: written by hand, so that an item that has arrived
 * costs one resolved promise and nothing else. Items are decoded when they are asked for. Leaving
 * early (`break`, `return()`, `throw()`) abandons the stream.
 */
export class MessageReader<T> extends PullIterator<T> implements InboundReader {
  #inbound: InboundMessages;
  readonly #codec: Pick<Codec<T>, 'decode'>;
  readonly #events: MessageReaderEvents;
  /** Limits the wait for an item; absent without `itemTimeoutMs`. */
  itemTimer: ItemTimer | undefined;
  #isDone = false;
  #pending: Promise<IteratorResult<T>> | undefined;
  /** The result of the latest `next()` that had to wait before it could read, until it settles. */
  #lastInLine: Promise<IteratorResult<T>> | undefined;
  #resolve: ((result: Decoded<T>) => void) | undefined;
  #reject: ((error: RpcError) => void) | undefined;
  /** Why a message could not be read. */
  #failure: RpcError | undefined;

  constructor(inbound: InboundMessages, codec: Pick<Codec<T>, 'decode'>, events: MessageReaderEvents) {
    super();
    this.#inbound = inbound;
    this.#codec = codec;
    this.#events = events;
    inbound.setReader(this);
  }

  pull(): Pulled<T> {
    const before = this.#lastInLine ?? this.#pending;
    return before === undefined ? this.read() : this.#readAfter(before);
  }

  /** Reads one item. All that were asked for earlier have been read. */
  protected read(): Pulled<T> {
    if (this.#isDone) return Promise.resolve(DONE);
    if (this.#inbound.take()) {
      const { queue } = this.#inbound;
      const result = this.#decode(queue.bytes, queue.start, queue.end);
      return result ?? Promise.reject(this.#forReader(this.#failure));
    }
    if (this.#inbound.isFinished) return this.#finished(this.#inbound.error);
    this.#pending = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    this.#inbound.wait();
    this.itemTimer?.waitBegan();
    return this.#pending;
  }

  return(): Promise<IteratorResult<T>> {
    this.abandon();
    return Promise.resolve(DONE);
  }

  throw(error: unknown): Promise<IteratorResult<T>> {
    this.abandon();
    return Promise.reject(error);
  }

  /** Ends the iteration; what waits unread is dropped. */
  abandon(): void {
    if (this.#isDone) return;
    this.#isDone = true;
    this.#inbound.discard();
    this.#settle(DONE);
    this.#events.onAbandoned();
  }

  /** Continues with another call, because the first one reached no handler. */
  attach(inbound: InboundMessages): void {
    this.#inbound = inbound;
    inbound.setReader(this);
    if (this.#pending !== undefined) inbound.wait();
  }

  onMessage(bytes: Buffer, start: number, end: number): void {
    this.itemTimer?.waitEnded();
    this.#settle(this.#decode(bytes, start, end), this.#failure);
  }

  onFinished(error: RpcError | undefined): void {
    this.#isDone = true;
    this.#settle(error ? undefined : DONE, error);
  }

  /** The next result; undefined when the message is malformed, and {@link #failure} says why. */
  #decode(bytes: Buffer, start: number, end: number): Pulled<T> | undefined {
    try {
      const item = this.#codec.decode(scratch.reset(bytes, start, end));
      return item instanceof Promise ? this.#keepOrder(this.#whenChecked(item)) : new ItemResult(item);
    } catch (error) {
      this.#failure = this.#refuse(error);
      return undefined;
    }
  }

  /** An asynchronous schema checks one item at a time. */
  async #whenChecked(item: Promise<T>): Promise<IteratorResult<T>> {
    const checked = item.catch((error) => Promise.reject(this.#refuse(error)));
    try {
      return new ItemResult(await (this.#events.waitForSchema?.(checked) ?? checked));
    } catch (error) {
      this.abandon();
      throw this.#forReader(error);
    }
  }

  #refuse(error: unknown): RpcError {
    this.#isDone = true;
    this.#inbound.discard();
    return this.#events.onMalformed(error);
  }

  #settle(result: Decoded<T> | undefined, error?: RpcError): void {
    const resolve = this.#resolve;
    const reject = this.#reject;
    this.#pending = undefined;
    this.#resolve = undefined;
    this.#reject = undefined;
    if (result !== undefined) return resolve?.(result);
    const method = this.#events.calledMethod;
    if (method === undefined) reject?.(error as RpcError);
    else resolve?.(rejectCall(error, method));
  }

  #forReader(error: unknown): unknown {
    const method = this.#events.calledMethod;
    return method === undefined ? error : failedCall(error, method);
  }

  #finished(error: RpcError | undefined): Promise<IteratorResult<T>> {
    this.#isDone = true;
    return error ? Promise.reject(this.#forReader(error)) : Promise.resolve(DONE);
  }

  /** A second `next()` before the first has settled: waits for it. */
  #readAfter(before: Promise<unknown>): Promise<IteratorResult<T>> {
    const read = (): Pulled<T> => this.read();
    this.#lastInLine = before.then(read, read);
    return this.#keepOrder(this.#lastInLine);
  }

  /** Makes later calls of `next()` wait for a read that was put off. */
  #keepOrder(result: Promise<IteratorResult<T>>): Promise<IteratorResult<T>> {
    const leave = (): void => {
      if (this.#lastInLine === result) this.#lastInLine = undefined;
    };
    this.#lastInLine ??= result;
    // A second listener on the reader's promise would hide the reader from the stack of an error.
    return result.then(
      (item) => {
        leave();
        return item;
      },
      (error: unknown) => {
        leave();
        throw error;
      },
    );
  }
}

type Decoded<T> = IteratorResult<T> | Promise<IteratorResult<T>>;

/**
 * Decoding is synchronous: one cursor serves every stream, and an idle one keeps no input in
 * memory.
 */
const scratch = forApplication(new ByteReader(Buffer.alloc(0)));

/**
 * Notices that a reader of a stream has waited too long for one item. It stands in the process-wide
 * heap of deadlines and is moved there only when it comes up, so that an item costs a look at the
 * clock and nothing else.
 */
export class ItemTimer implements DeadlineEntry {
  deadlineAt: number = Number.POSITIVE_INFINITY;
  heapIndex: number = NOT_IN_HEAP;
  readonly timeoutMs: number;
  readonly #environment: CallEnvironment;
  readonly #onSilence: () => void;
  /** When the present wait has lasted too long; Infinity while the reader does not wait. */
  #dueAt: number = Number.POSITIVE_INFINITY;

  constructor(timeoutMs: number, environment: CallEnvironment, onSilence: () => void) {
    this.timeoutMs = timeoutMs;
    this.#environment = environment;
    this.#onSilence = onSilence;
  }

  /** The reader begins to wait. */
  waitBegan(): void {
    this.#dueAt = this.#environment.clock.now() + this.timeoutMs;
    if (this.heapIndex === NOT_IN_HEAP) this.#watch();
  }

  /** An item came. */
  waitEnded(): void {
    this.#dueAt = Number.POSITIVE_INFINITY;
  }

  /** The stream has ended. */
  stop(): void {
    this.waitEnded();
    if (this.heapIndex !== NOT_IN_HEAP) this.#environment.deadlines.remove(this);
  }

  onDeadline(now: number): void {
    if (this.#dueAt <= now) this.#onSilence();
    else if (this.#dueAt !== Number.POSITIVE_INFINITY) this.#watch();
  }

  #watch(): void {
    this.deadlineAt = this.#dueAt;
    this.#environment.deadlines.add(this);
  }
}

/**
 * `{ value, done: false }`: what `next()` of a stream returns for an item, an ordinary object to
 * its caller.
 *
 * Made by a constructor and not by a literal, because V8 watches how long the objects of a literal
 * live ("allocation-site pretenuring"). When all that it found at one moment had outlived a
 * collection, it makes every later one in the old generation, where only a full collection frees it
 * and its item.
 */
export const ItemResult = Result as unknown as new <T>(value: T) => IteratorYieldResult<T>;

function Result<T>(this: IteratorYieldResult<T>, value: T): void {
  this.value = value;
  this.done = false;
}
Result.prototype = Object.prototype;
