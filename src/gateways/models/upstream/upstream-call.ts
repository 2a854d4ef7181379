import type { ClientRequest, IncomingMessage } from 'node:http';
import { RpcError, relayRefusal } from '../../../base/errors/rpc-error.ts';
import { Deferred } from '../../../base/util/wait.ts';
import { DONE } from '../../../rpc/streams/iteration.ts';
import { badGateway } from '../relay/openai-error.ts';
import type { HeaderList, ResponseHead, ResponsePart } from '../relay/relay-method.ts';

/** What a call tells its server's owner, and asks of it. */
export interface UpstreamCallOptions {
  /** Whether the head of an event stream leaves at once, without waiting for the first event. */
  readonly opensAtOnce: boolean;
  /** Whether a 503 is reported as a refusal. */
  readonly refuses503: boolean;
  /** Returns the headers of a response that are passed on. */
  headersOf(response: IncomingMessage): HeaderList;
  /** The server has sent something. */
  onHeard(): void;
  /** Called once, when the server has no more work with the request. */
  onEnd(error: RpcError | undefined): void;
}

/**
 * One HTTP request to a model server, as the parts of its response. It fails with `UNAVAILABLE`, as
 * `notTaken` if no connection could be opened. Written by hand, so that a part costs one promise.
 * Ask for one part at a time.
 */
export class UpstreamCall implements AsyncIterableIterator<ResponsePart> {
  readonly #options: UpstreamCallOptions;
  readonly #queue: ResponsePart[] = [];
  #request: ClientRequest | undefined;
  #response: IncomingMessage | undefined;
  /** Until it has left with the first bytes. */
  #head: ResponseHead | undefined;
  #queuedBytes = 0;
  #waiting: Deferred<IteratorResult<ResponsePart>> | undefined;
  #end: { readonly error: RpcError | undefined } | undefined;

  /** `send` starts the request. */
  constructor(send: () => ClientRequest, options: UpstreamCallOptions) {
    this.#options = options;
    try {
      this.#request = send().on('response', this.#onResponse).on('error', this.#onError);
    } catch (error) {
      // The owner may not have this call yet.
      queueMicrotask(() => this.#onError(error as Error));
    }
  }

  get isEnded(): boolean {
    return this.#end !== undefined;
  }

  next(): Promise<IteratorResult<ResponsePart>> {
    const value = this.#queue.shift();
    if (value !== undefined) {
      this.#queuedBytes -= value.bytes.length;
      if (this.#queue.length === 0) this.#response?.resume();
      return Promise.resolve({ done: false, value });
    }
    if (this.#end) return this.#end.error ? Promise.reject(this.#end.error) : Promise.resolve(DONE);
    this.#waiting = new Deferred();
    return this.#waiting.promise;
  }

  async return(): Promise<IteratorResult<ResponsePart>> {
    if (this.#end === undefined) this.cancel(LEFT);
    return DONE;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  /**
   * Ends the call with an error, unless it has ended. A closed connection is how a server learns to
   * stop.
   */
  cancel(error: RpcError): void {
    if (this.#end) return;
    this.#finish(error);
    this.#request?.destroy();
  }

  readonly #onResponse = (response: IncomingMessage): void => {
    this.#options.onHeard();
    this.#response = response.on('error', this.#onError);
    if (response.statusCode === 503 && this.#options.refuses503)
      return this.cancel(relayRefusal(REFUSED_WITH_503, { retryAfterMs: RETRY_AFTER_MS }));
    this.#head = { status: response.statusCode as number, headers: this.#options.headersOf(response) };
    if (this.#options.opensAtOnce && /^text\/event-stream/iu.test(response.headers['content-type'] ?? ''))
      this.#onData(NO_BYTES);
    response.on('data', this.#onData).on('end', () => {
      if (this.#head) this.#onData(NO_BYTES);
      this.#finish(undefined);
    });
  };

  readonly #onData = (bytes: Uint8Array): void => {
    if (this.#end) return;
    const value = { head: this.#head, bytes };
    const waiting = this.#waiting;
    this.#head = undefined;
    this.#waiting = undefined;
    this.#options.onHeard();
    if (waiting) return waiting.resolve({ done: false, value });
    this.#queue.push(value);
    this.#queuedBytes += bytes.length;
    if (this.#queuedBytes > MAX_QUEUED_BYTES) this.#response?.pause();
  };

  readonly #onError = (error: Error): void => {
    // A server may send a whole refusal and close the connection while the body is still being
    // written.
    if (this.#response?.complete && !this.#response.destroyed) return;
    this.cancel(error instanceof RpcError ? error : toRelayError(error));
  };

  #finish(error: RpcError | undefined): void {
    if (this.#end) return;
    this.#end = { error };
    if (error) this.#waiting?.reject(error);
    else this.#waiting?.resolve(DONE);
    this.#waiting = undefined;
    this.#options.onEnd(error);
  }
}

/** Only the code is passed on: the text of a parser's error may quote what the server sent. */
function toRelayError({ code = 'unknown', syscall }: NodeJS.ErrnoException): RpcError {
  if (code === 'ECONNREFUSED' || syscall === 'connect' || syscall === 'getaddrinfo')
    return relayRefusal(`The model server cannot be reached (${code})`, {
      retryAfterMs: RETRY_AFTER_MS,
      cause: UNREACHABLE,
    });
  return badGateway(code.startsWith('HPE_') ? `sent something that is not HTTP (${code})` : `broke off (${code})`);
}

/**
 * The message of a refusal that stands for a 503. Gateways recognize it, so it must stay as it is.
 */
export const REFUSED_WITH_503 = 'The model server responded with 503';

/** The `cause` of a refusal by a server that is not there. */
export const UNREACHABLE: unique symbol = Symbol('unreachable');

export const NO_BYTES: Uint8Array = new Uint8Array(0);
const LEFT = new RpcError('CANCELLED', 'The response was not read to its end');
const RETRY_AFTER_MS = 1_000;
const MAX_QUEUED_BYTES = 65_536;
