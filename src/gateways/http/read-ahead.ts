import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import { Deferred, waitFor } from '../../base/util/wait.ts';
import type { EncodedEvent, Events } from './event-stream.ts';
import { STALL_TIMEOUT_MS } from './request-memory.ts';
import type { UploadBody } from './upload-body.ts';

type Result = IteratorResult<EncodedEvent, void>;

/**
 * The streamed response to an upload. A browser reads nothing before it has sent the whole file,
 * and a handler that waits to send reads no more of that file. So during the upload, a limited part
 * of the response is kept for the client. If that is full and stays unread, both sides would wait
 * for ever, and the call fails.
 */
export class ReadAhead implements Events {
  readonly #source: Events;
  readonly #upload: UploadBody;
  readonly #clock: Clock;
  /** Only the last promise can be pending. */
  readonly #queue: Promise<Result>[] = [];
  readonly #full = new Deferred<void>();
  #bytes = 0;
  #state: 'idle' | 'reading' | 'ended' = 'idle';
  #deadlock: ScheduledTask | undefined;

  constructor(source: Events, upload: UploadBody, clock: Clock) {
    this.#source = source;
    this.#upload = upload;
    this.#clock = clock;
    this.#fill();
  }

  /**
   * Waits until the response may begin: the upload is over, or no more can be kept. Proxies stop
   * sending a body once its response has begun. Returns the length of a response that is already
   * complete, by which they see its end while the gateway waits for the rest of that body.
   * @throws RpcError if the upload or a download has failed by then
   */
  async hold(): Promise<number | undefined> {
    const { over, signal } = this.#upload;
    await waitFor(Promise.race([over, this.#full.promise]), { clock: this.#clock, signal });
    if (signal.aborted) {
      await this.return();
      throw signal.reason;
    }
    if (this.#state !== 'ended') return undefined;
    return (await Promise.all(this.#queue)).reduce((sum, { value }) => sum + Buffer.byteLength(value ?? ''), 0);
  }

  async next(): Promise<Result> {
    const result = await (this.#queue.shift() ?? this.#read());
    this.#bytes -= sizeOf(result);
    this.#fill();
    return result;
  }

  return(): Promise<Result> {
    this.#end();
    this.#queue.length = 0;
    return this.#source.return();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  #fill(): void {
    this.#deadlock?.cancel();
    if (this.#state !== 'idle' || this.#upload.isOver || this.#upload.signal.aborted) return;
    if (this.#bytes < READ_AHEAD_BYTES) return void this.#queue.push(this.#read());
    this.#full.resolve();
    this.#deadlock = this.#clock.schedule(STALL_TIMEOUT_MS, () => this.#onDeadlock());
  }

  #read(): Promise<Result> {
    if (this.#state === 'idle') this.#state = 'reading';
    const next = this.#source.next();
    next.then(
      (result) => {
        if (result.done || this.#state === 'ended') return this.#end();
        this.#state = 'idle';
        this.#bytes += sizeOf(result);
        this.#fill();
      },
      () => this.#end(),
    );
    return next;
  }

  #onDeadlock(): void {
    if (!this.#upload.isOver) this.#upload.fail(new RpcError('INTERNAL', DEADLOCK));
  }

  #end(): void {
    this.#state = 'ended';
    this.#deadlock?.cancel();
    this.#upload.close();
  }
}

function sizeOf({ value }: Result): number {
  return (value?.length ?? 0) + ENTRY_BYTES;
}

const READ_AHEAD_BYTES = 4 * 1024 * 1024;

/** What a promise and its result take. */
const ENTRY_BYTES = 100;

const DEADLOCK = `The client read no response for ${STALL_TIMEOUT_MS} ms during its upload, as browsers do: let the handler read the whole file before it sends more than ${READ_AHEAD_BYTES} bytes`;
