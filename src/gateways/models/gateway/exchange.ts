import { changedError, RpcError } from '../../../base/errors/rpc-error.ts';
import type { Clock, ScheduledTask } from '../../../base/interfaces/environment.ts';
import { Deferred } from '../../../base/util/wait.ts';
import { DONE, settleQuietly } from '../../../rpc/streams/iteration.ts';
import { hasType } from '../dialects/dialect.ts';
import { type ResponseHead, type ResponsePart, UNLISTED_PATH } from '../relay/relay-method.ts';
import type { Output, ResponseReader } from '../responses/response-reader.ts';
import { COMMENT } from '../responses/server-events.ts';
import { serverAnswered, serverFailed } from '../responses/server-failure.ts';
import { REFUSED_WITH_503 } from '../upstream/upstream-call.ts';

/** What an exchange needs of its request. */
export interface ExchangeSettings {
  readonly clock: Clock;
  /** The server has failed when it makes no progress for this long; 0 is never. */
  readonly stallMs: number;
  /** Chooses how the body is read. */
  read(head: ResponseHead): ResponseReader;
  /**
   * Returns a worker's own error as a refusal, if it is one after which another server is asked.
   */
  toRefusal(error: RpcError): RpcError | undefined;
  /** Called once, without an error if the response was complete or the client left. */
  onEnd(error: RpcError | undefined): void;
}

/** The first item of an exchange. Until then, the client has nothing from this server. */
export interface Opening {
  readonly head: ResponseHead;
  readonly reader: ResponseReader;
  readonly output: Output;
}

/**
 * One request at one server, as the stream of an attempt: an {@link Opening}, and then outputs. It
 * fails with `UNAVAILABLE` when the server does, in whatever form. Ask for one item at a time.
 */
export class Exchange implements AsyncIterableIterator<Opening | Output> {
  readonly #parts: AsyncIterator<ResponsePart>;
  readonly #settings: ExchangeSettings;
  #head: ResponseHead | undefined;
  #reader: ResponseReader | undefined;
  #isOpened = false;
  #isReading = false;
  /** Set while the consumer waits. */
  #waiting: Deferred<IteratorResult<Opening | Output>> | undefined;
  /** The output that came while the consumer did not wait. */
  #output: Output | undefined;
  /** Set when no more parts are read. */
  #end: { readonly error: RpcError | undefined } | undefined;
  #timer: ScheduledTask | undefined;
  #progress = -1;
  #quietSince = 0;

  constructor(parts: AsyncIterator<ResponsePart>, settings: ExchangeSettings) {
    this.#parts = parts;
    this.#settings = settings;
  }

  next(): Promise<IteratorResult<Opening | Output>> {
    const waiting = new Deferred<IteratorResult<Opening | Output>>();
    this.#waiting = waiting;
    this.#goOn();
    return waiting.promise;
  }

  async return(): Promise<IteratorResult<Opening | Output>> {
    this.#finish(undefined);
    this.#waiting?.resolve(DONE);
    this.#waiting = undefined;
    return DONE;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  /** Fails the exchange, unless it is waiting for its client and not for its server. */
  leave(error: RpcError): void {
    if (this.#isReading) this.#onError(error);
  }

  /** Gives a waiting consumer what there is, or reads on. */
  #goOn(): void {
    const waiting = this.#waiting;
    if (waiting === undefined) return;
    if (this.#output === undefined && this.#end === undefined) return this.#read();
    const output = this.#output;
    this.#waiting = undefined;
    this.#output = undefined;
    if (output !== undefined) waiting.resolve({ done: false, value: this.#isOpened ? output : this.#open(output) });
    else if (this.#end?.error) waiting.reject(this.#end.error);
    else waiting.resolve(DONE);
  }

  #open(output: Output): Opening {
    this.#isOpened = true;
    return { head: this.#head as ResponseHead, reader: this.#reader as ResponseReader, output };
  }

  #read(): void {
    if (this.#isReading) return;
    this.#isReading = true;
    this.#parts.next().then(this.#onPart, this.#onError);
    const { clock, stallMs } = this.#settings;
    const progress = this.#reader?.progress ?? 0;
    // The time that a slow client takes between two reads is not the server's.
    if (stallMs > 0 && progress !== this.#progress) this.#quietSince = clock.now();
    this.#progress = progress;
    if (this.#timer === undefined && (stallMs > 0 || this.#reader?.isHolding || this.#reader?.isComplete))
      this.#startTimer();
  }

  readonly #onPart = ({ done, value }: IteratorResult<ResponsePart>): void => {
    this.#isReading = false;
    if (this.#end) return;
    if (this.#head === undefined && !done && value.head) {
      this.#head = value.head;
      this.#reader = this.#settings.read(value.head);
    }
    const reader = this.#reader;
    if (reader === undefined) this.#finish(serverFailed('invalid', 'sent no response'));
    else if (done) this.#endBody(reader);
    else this.#take(reader.pass(value.bytes), reader.failure);
    // The first event may take long, and the client waits for the headers.
    if (!this.#isOpened && reader?.kind === 'bytes' && hasType(this.#head as ResponseHead, 'text/event-stream'))
      this.#output ??= '';
    this.#goOn();
  };

  readonly #onError = (thrown: unknown): void => {
    this.#isReading = false;
    if (this.#end) return;
    const error = asServerError(RpcError.from(thrown));
    if (this.#reader?.isComplete) this.#endBody(this.#reader);
    else this.#finish((this.#reader ? undefined : this.#settings.toRefusal(error)) ?? error);
    this.#goOn();
  };

  #take(output: Output, failure: RpcError | undefined): void {
    if (output.length > 0) this.#output = output;
    if (failure) this.#finish(failure);
  }

  #endBody(reader: ResponseReader): void {
    this.#take(reader.end(), reader.failure);
    // A response may have no body.
    if (!this.#isOpened && !reader.failure) this.#output ??= '';
    this.#finish(undefined);
  }

  #startTimer(): void {
    const { clock, stallMs } = this.#settings;
    const leftMs = stallMs > 0 && this.#isReading ? this.#quietSince + stallMs - clock.now() : TICK_MS;
    const progress = this.#reader?.progress;
    this.#timer = clock.schedule(Math.max(1, Math.min(leftMs, TICK_MS)), () => this.#onTick(progress));
  }

  #onTick(progressBefore: number | undefined): void {
    const { clock, stallMs } = this.#settings;
    const reader = this.#reader;
    this.#timer = undefined;
    if (!this.#isReading) return;
    const isStalled = stallMs > 0 && clock.now() - this.#quietSince >= stallMs;
    // A server may keep its response open after the last event.
    if (reader?.isComplete && (isStalled || reader.progress === progressBefore)) this.#endBody(reader);
    else if (isStalled) this.#finish(serverFailed('stalled', `sent nothing for ${stallMs / 1_000} s (--stall)`));
    else if (reader?.isHolding && this.#waiting) this.#output = COMMENT;
    if (this.#end === undefined && (stallMs > 0 || reader?.isHolding || reader?.isComplete)) this.#startTimer();
    this.#goOn();
  }

  #finish(error: RpcError | undefined): void {
    if (this.#end) return;
    this.#end = { error };
    this.#timer?.cancel();
    // A closed connection is how a server learns to stop.
    settleQuietly(() => this.#parts.return?.());
    this.#settings.onEnd(error);
  }
}

function asServerError(error: RpcError): RpcError {
  // The worker does not pass this path, so its server never got the request.
  if (error.code === 'NOT_FOUND' && error.message.startsWith(UNLISTED_PATH))
    return changedError(error, { notTaken: true });
  // A sidecar of commit 2dc8f708 reports a 503 as a refusal, although its server may have run the
  // request.
  if (!error.notTaken || error.message !== REFUSED_WITH_503) return error;
  return serverAnswered({ status: 503, headers: [], body: Buffer.from(REFUSED_WITH_503) });
}

/** How often a client gets a comment while events are held back. */
const TICK_MS = 1_000;
