// Supports uploads, which are methods that take a stream in addition to other parameters. On the
// wire, an upload is an ordinary stream of requests: the first message has `$parameters`, and each
// later message has `$item`.
import { peerError, RpcError } from '../../base/errors/rpc-error.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import type { Codec } from '../../codecs/layout/method.ts';
import { DONE } from '../streams/iteration.ts';
import {
  isReplayable,
  releaseRequests,
  SourcedRequests,
  SourcePass,
  type StreamSource,
  toRequests,
} from '../streams/request-source.ts';
import type { CallOptions, StreamOptions } from './channel.ts';
import { SentRequest } from './sent-request.ts';

/**
 * A request message of an upload, which is a method that takes a stream in addition to other
 * parameters.
 */
export interface UploadMessage<TParameters, TItem> {
  readonly $parameters?: TParameters;
  readonly $item?: TItem;
}

/**
 * Combines the parameters and the stream of an upload into the request that a `Channel` takes. The
 * request can be resent if `source` can be read again.
 */
export function withParameters<TParameters, TItem>(
  parameters: TParameters,
  source: StreamSource<TItem>,
): AsyncIterable<UploadMessage<TParameters, TItem>> {
  return new Upload(parameters, source);
}

class Upload<TParameters, TItem> extends SourcedRequests<UploadMessage<TParameters, TItem>> {
  readonly isReplayable: boolean;
  readonly source: StreamSource<TItem>;
  override readonly parameters: TParameters;
  readonly #items: AsyncIterable<TItem> | Iterable<TItem>;
  #sentParameters: SentRequest | undefined;

  constructor(parameters: TParameters, source: StreamSource<TItem>) {
    super();
    this.source = source;
    this.parameters = parameters;
    this.#items = toRequests(source);
    this.isReplayable = isReplayable(this.#items);
  }

  override keepParameters(codec: Codec<unknown>): void {
    this.#sentParameters ??= new SentRequest(codec, { $parameters: this.parameters });
  }

  release(): void {
    releaseRequests(this.#items);
  }

  [Symbol.asyncIterator](): AsyncIterator<UploadMessage<TParameters, TItem>> {
    const items = new SourcePass(() => this.#items);
    let isFirstMessage = true;
    return {
      next: async () => {
        if (isFirstMessage) {
          isFirstMessage = false;
          return { value: this.#firstMessage(), done: false };
        }
        const { done, value } = await items.next();
        if (done) return DONE;
        if (value === undefined)
          throw new RpcError('INVALID_ARGUMENT', 'An item of a stream beside other parameters cannot be undefined');
        return { value: { $item: value }, done: false };
      },
      return: () => items.return().then(() => DONE),
    };
  }

  /** Returns a copy of the parameters, because they could still change before they are encoded. */
  #firstMessage(): UploadMessage<TParameters, TItem> {
    try {
      if (this.#sentParameters) return this.#sentParameters.copy() as UploadMessage<TParameters, TItem>;
    } catch (error) {
      // Invalid parameters that have not changed go on, and fail with the usual error.
      if (this.#sentParameters?.hasChanged()) throw RpcError.from(error, 'INVALID_ARGUMENT');
    }
    return { $parameters: this.parameters };
  }
}

/**
 * Waits for the first message of an upload, and calls `handle` with its parameters and an iterator
 * over the items. Used by generated servers. The result is really a promise. It is typed as the
 * handler's result, because a server accepts a promise in place of any result.
 */
export function splitParameters<TParameters, TItem, TResult>(
  messages: AsyncIterator<UploadMessage<TParameters, TItem>>,
  handle: (parameters: TParameters, items: AsyncIterableIterator<TItem>) => TResult,
): TResult {
  const items: AsyncIterableIterator<TItem> = {
    async next() {
      const { done, value } = await messages.next();
      if (done) return DONE;
      if (value.$item === undefined || value.$parameters !== undefined)
        throw peerError('INVALID_ARGUMENT', 'Expected each request after the first to have $item and no $parameters');
      return { value: value.$item, done: false };
    },
    return: async () => messages.return?.().then(() => DONE) ?? DONE,
    [Symbol.asyncIterator]: () => items,
  };
  return messages.next().then((first) => handle(parametersIn(first), items)) as TResult;
}

function parametersIn<TParameters>({ done, value }: IteratorResult<UploadMessage<TParameters, unknown>>): TParameters {
  if (!done && Object.hasOwn(value, '$parameters') && value.$item === undefined)
    return value.$parameters as TParameters;
  throw peerError('INVALID_ARGUMENT', 'Expected the first request to have $parameters and no $item');
}

/**
 * The messages of an upload on the server. The first message is cached, so that interceptors can
 * read the parameters and the handler still receives them. @internal
 */
export class ReceivedUpload implements AsyncIterableIterator<unknown> {
  readonly #messages: AsyncIterator<unknown>;
  #firstMessage: Promise<IteratorResult<unknown>> | undefined;
  #hasBegun = false;

  constructor(messages: AsyncIterator<unknown>) {
    this.#messages = messages;
  }

  readonly readParameters = async (): Promise<unknown> =>
    parametersIn((await this.#readFirstMessage()) as IteratorResult<UploadMessage<unknown, unknown>>);

  /**
   * Waits for the first message without consuming it, so that the handler still receives it.
   * @throws RpcError if the message cannot be decoded
   */
  async expectFirst(): Promise<void> {
    await this.#readFirstMessage();
  }

  next(): Promise<IteratorResult<unknown>> {
    if (this.#hasBegun) return this.#messages.next();
    this.#hasBegun = true;
    return this.#readFirstMessage();
  }

  async return(): Promise<IteratorResult<unknown>> {
    return (await this.#messages.return?.()) ?? DONE;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  #readFirstMessage(): Promise<IteratorResult<unknown>> {
    this.#firstMessage ??= Promise.resolve(this.#messages.next());
    return this.#firstMessage;
  }
}

/**
 * Adapts the options `resume` and `resumeFrom` for an upload. Used by generated clients.
 *
 * The application's callback receives the call's arguments as one object, and returns the arguments
 * for the resumed call in the same form. This function converts that result into an upload request.
 * The field `name` holds the stream. `toParameters` converts the other fields to `$parameters`; by
 * default, they are sent as one object.
 */
export function resumingUpload<TArguments extends object, TItem>(
  { name, given, toParameters = (fields) => fields }: UploadCall<TArguments>,
  options: AllowUndefined<StreamOptions<TArguments, TItem>> | undefined,
): StreamOptions<never, TItem> | undefined {
  if (options?.resume === undefined && options?.resumeFrom === undefined) return options as CallOptions | undefined;
  const { resume, resumeFrom, ...others } = options as StreamOptions<TArguments, TItem>;
  const toUpload = async (rest: TArguments | PromiseLike<TArguments>): Promise<never> => {
    const { [name]: source, ...fields } = await rest;
    return new Upload(toParameters(fields), source as StreamSource<unknown>) as never;
  };
  return {
    ...others,
    ...(resume && { resume: (_, last, count) => toUpload(resume.call(options, given, last, count)) }),
    ...(resumeFrom && { resumeFrom: (_, items) => toUpload(resumeFrom.call(options, given, items)) }),
  };
}

interface UploadCall<TArguments> {
  readonly name: keyof TArguments & string;
  readonly given: TArguments;
  readonly toParameters?: (fields: Readonly<Record<string, unknown>>) => unknown;
}
