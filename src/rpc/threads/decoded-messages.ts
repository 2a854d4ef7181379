/**
 * Interceptors run on the server's thread, where the messages of a threaded service are still
 * encoded bytes. This file decodes the messages for the interceptors, so that they see values as
 * they do with any other service.
 */

import { isDeepStrictEqual } from 'node:util';
import { changedError, isCallOutcome, RpcError } from '../../base/errors/rpc-error.ts';
import { ByteReader } from '../../base/util/byte-reader.ts';
import { ByteWriter } from '../../base/util/byte-writer.ts';
import type { AnyMethod, Codec } from '../../codecs/layout/method.ts';
import type { InterceptedCall, Interceptor } from '../calls/intercepted-call.ts';
import { ReceivedUpload } from '../calls/upload.ts';
import { responseError } from '../engine/server-call.ts';
import type { HandlerCall } from '../server/handler-call.ts';
import type { HandlerContext } from '../server/handler-context.ts';
import { DONE, responsesOf, streamsResponses } from '../streams/iteration.ts';

/**
 * Wraps `interceptors` so that they see the messages of `method` as values. An added outermost
 * interceptor decodes requests and encodes responses. An added innermost one encodes requests for
 * the thread and decodes its responses.
 */
export function withDecodedMessages(method: AnyMethod, interceptors: readonly Interceptor[]): readonly Interceptor[] {
  const outerInterceptor: Interceptor = (next) => (call) => {
    const messages = new CallMessages(method, call);
    return messages.encodeOutcome(next(messages.decodedCall));
  };
  const innerInterceptor: Interceptor = (next) => async (call: DecodedCall) => {
    const messages = call[CALL_MESSAGES];
    if (messages === undefined)
      throw new Error(`An interceptor of ${method.name} passed on a new call. Copy it: next({ ...call })`);
    return messages.decodeOutcome(next(await messages.encodeCall(call)));
  };
  return [outerInterceptor, ...interceptors, innerInterceptor];
}

/**
 * The key under which a call carries its `CallMessages` through the interceptors. Symbol properties
 * are copied by `{ ...call }`, so the value survives an interceptor that copies the call.
 */
const CALL_MESSAGES = Symbol('messages');
type DecodedCall = InterceptedCall & { readonly [CALL_MESSAGES]?: CallMessages };

/** The messages of one call, as bytes and as decoded values. */
class CallMessages {
  readonly decodedCall: DecodedCall;
  readonly #method: AnyMethod;
  readonly #call: InterceptedCall;
  readonly #requestTranscoder: Transcoder;
  readonly #responseTranscoder: Transcoder;
  readonly #detailsTranscoder: Transcoder | undefined;
  /** The decoded request, once an interceptor has read it. */
  #decodedRequest: { readonly value: unknown } | undefined;

  constructor(method: AnyMethod, call: InterceptedCall) {
    const context = call.context as HandlerContext<HandlerCall>;
    const readRequest = (): unknown => this.#readRequest();
    this.#method = method;
    this.#call = call;
    this.#requestTranscoder = new Transcoder(method.request, (reader) => context.call.decode(method, reader));
    this.#responseTranscoder = new Transcoder(method.response);
    this.#detailsTranscoder = method.error && new Transcoder(method.error);
    this.decodedCall = {
      method,
      context,
      metadata: call.metadata,
      signal: call.signal,
      get request() {
        return readRequest();
      },
      ...(method.upload && { readParameters: () => (readRequest() as ReceivedUpload).readParameters() }),
      [CALL_MESSAGES]: this,
    };
  }

  /**
   * Returns the call to forward to the worker thread. The interceptors work with a decoded request,
   * but the thread needs bytes, so the request is encoded again.
   */
  async encodeCall(call: InterceptedCall): Promise<InterceptedCall> {
    if (call === this.decodedCall && this.#decodedRequest === undefined) return this.#call;
    const encodeRequest = (value: unknown): Promise<Uint8Array> => this.#requestTranscoder.toBytes(value);
    const request = this.#streamsRequests
      ? mapItems(call.request as Items, encodeRequest)
      : await encodeRequest(await call.request);
    return { ...this.#call, request };
  }

  decodeOutcome(outcome: Promise<unknown>): Promise<unknown> {
    return this.#mapOutcome(
      outcome,
      (bytes) => this.#responseTranscoder.toValue(bytes),
      (bytes) => this.#detailsTranscoder?.toValue(bytes),
    );
  }

  encodeOutcome(outcome: Promise<unknown>): Promise<unknown> {
    return this.#mapOutcome(
      outcome,
      (value) =>
        this.#responseTranscoder.toBytes(value).catch((error) => Promise.reject(responseError(this.#method, error))),
      // Error details that do not fit this method's error type, such as those of another service,
      // are dropped.
      (value) => this.#detailsTranscoder?.toBytes(value).catch(() => undefined),
    );
  }

  get #streamsRequests(): boolean {
    return this.#method.kind === 'clientStreaming' || this.#method.kind === 'bidirectional';
  }

  #readRequest(): unknown {
    const decodeRequest = (bytes: unknown): unknown => this.#requestTranscoder.toValue(bytes);
    if (this.#decodedRequest === undefined) {
      const value = this.#streamsRequests
        ? mapItems(this.#call.request as Items, decodeRequest)
        : decodeRequest(this.#call.request);
      this.#decodedRequest = {
        value: this.#method.upload ? new ReceivedUpload(value as AsyncIterator<unknown>) : value,
      };
    }
    return this.#decodedRequest.value;
  }

  async #mapOutcome(outcome: Promise<unknown>, mapResponse: ValueMapper, mapDetails: ValueMapper): Promise<unknown> {
    const throwMappedError = async (error: unknown): Promise<never> => {
      const isTypedError =
        error instanceof RpcError &&
        error.details !== undefined &&
        !isCallOutcome(error) &&
        this.#detailsTranscoder !== undefined;
      throw isTypedError ? changedError(error, { details: await mapDetails(error.details) }) : error;
    };
    const response = await outcome.catch(throwMappedError);
    return streamsResponses(this.#method)
      ? mapItems(response as Items, mapResponse, throwMappedError)
      : mapResponse(response);
  }
}

/**
 * Decodes messages and encodes them again. A message that the interceptors did not change keeps its
 * original bytes, so that a schema does not transform it twice.
 */
class Transcoder {
  readonly #codec: Codec<unknown>;
  readonly #decode: (reader: ByteReader) => unknown;
  #lastBytes: Buffer | undefined;

  constructor(codec: Codec<unknown>, decode: (reader: ByteReader) => unknown = (reader) => codec.decode(reader)) {
    this.#codec = codec;
    this.#decode = decode;
  }

  /** Decodes a message. Returns a promise of the value if the schema is asynchronous. */
  toValue(bytes: unknown): unknown {
    this.#lastBytes = bytes as Buffer;
    return this.#decode(new ByteReader(this.#lastBytes));
  }

  async toBytes(value: unknown): Promise<Uint8Array> {
    const lastBytes = this.#lastBytes;
    // The original bytes are decoded again for the comparison, because an interceptor may have
    // modified the first decoded value in place.
    if (lastBytes !== undefined && isDeepStrictEqual(value, await this.#decode(new ByteReader(lastBytes))))
      return lastBytes;
    const writer = new ByteWriter(256);
    this.#codec.encode(this.#codec.prepare === undefined ? value : await this.#codec.prepare(value), writer);
    return writer.take();
  }
}

/**
 * Transforms each item of a stream with `map`, and passes an error of the stream to `fail`. This is
 * not a generator, so that `return()` reaches the source even while a `next()` is pending.
 */
export function mapItems(
  items: Items,
  map: ValueMapper,
  fail?: (error: unknown) => Promise<never>,
): AsyncIterableIterator<unknown> {
  const sourceIterator = responsesOf(items);
  return {
    async next() {
      const item = await Promise.resolve(sourceIterator.next()).catch(fail);
      return item.done ? DONE : { value: await map(item.value), done: false };
    },
    return: async () => (await sourceIterator.return?.()) ?? DONE,
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}

/** The requests or responses of a stream. */
export type Items = AsyncIterable<unknown> | Iterable<unknown>;
type ValueMapper = (value: unknown) => unknown;
