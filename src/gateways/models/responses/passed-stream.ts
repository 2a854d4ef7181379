import type { RpcError } from '../../../base/errors/rpc-error.ts';
import type { TokenCounts } from '../../../rpc/meters/model-usage.ts';
import { isObject, type JsonObject, type OpenAiError, parseJson } from '../relay/openai-error.ts';
import { type StreamReader, tokensIn } from './response-reader.ts';
import { dataOf, EventSplitter, isErrorEvent, isPing } from './server-events.ts';
import { failureInEvent, type SkipsRefusal, serverFailed } from './server-failure.ts';

/**
 * A stream of a route that cannot be resumed: server-sent events, or Ollama's lines of JSON. The
 * client gets its bytes unchanged. The events before the first content are held back, so that
 * another server can still take the request. The progress of a prefill is no content, but is passed
 * on at once.
 */
export class PassedStream implements StreamReader {
  readonly kind = 'events';
  failure: RpcError | undefined;
  isComplete = false;
  progress = 0;
  chunks = 0;
  tokens: Partial<TokenCounts> = {};
  readonly #format: StreamFormat;
  readonly #isLines: boolean;
  readonly #maxLength: number;
  readonly #splitter: EventSplitter;
  readonly #skips: SkipsRefusal;
  #held = '';
  #hasContent = false;
  /** The event in which the server reported its failure. */
  #failedEvent: string | undefined;

  constructor(format: StreamFormat, maxLength: number, skips: SkipsRefusal) {
    this.#skips = skips;
    this.#format = format;
    this.#isLines = format.contentType === 'application/x-ndjson';
    this.#maxLength = maxLength;
    this.#splitter = new EventSplitter(this.#isLines ? 'lines' : 'events');
  }

  get isHolding(): boolean {
    return this.#held !== '' && !this.#isLines;
  }

  get obstacle(): string | undefined {
    return this.#hasContent ? 'only chats and completions can be resumed' : undefined;
  }

  rest(): undefined {
    return undefined;
  }

  errorEvent(error: OpenAiError): string {
    return this.#failedEvent ?? this.#format.errorEvent(error, this.progress);
  }

  pass(bytes: Uint8Array): string {
    let passed = '';
    for (const event of this.#splitter.split(bytes)) if (!this.failure) passed += this.#passEvent(event);
    if (this.#splitter.unfinished.length + this.#held.length > this.#maxLength)
      this.failure ??= serverFailed('invalid', 'sent an event without an end');
    return passed;
  }

  end(): string {
    // The last event may lack its line break.
    const { unfinished } = this.#splitter;
    const isWhole = this.isComplete || !this.#format.isLast || parseJson(this.#dataOf(unfinished) ?? '') !== undefined;
    const last = unfinished !== '' && isWhole ? this.#passEvent(unfinished) : '';
    if (!this.isComplete && this.#format.isLast) this.failure ??= serverFailed('broke_off', 'ended its stream early');
    return this.failure ? last : this.#held + last;
  }

  #passEvent(text: string): string {
    const data = isPing(text) ? undefined : this.#dataOf(text);
    const event = data === undefined ? undefined : parseJson(data);
    const type = isObject(event) ? String(event.type) : '';
    const isProgress = isObject(event) && isPrefillProgress(event);
    if (data !== undefined && type !== 'ping') {
      this.progress++;
      this.failure = isObject(event) && !this.isComplete ? this.#read(event, data, isErrorEvent(text)) : undefined;
      if (this.failure) this.#failedEvent = this.#format.failureEvent?.(event as JsonObject) ?? text;
      else this.#hasContent ||= !isProgress && !this.#format.openingTypes?.includes(type);
    }
    if (this.failure) return '';
    const passed = this.#held + text;
    const isHeld = !this.#hasContent && !isProgress;
    this.#held = isHeld ? passed : '';
    return isHeld ? '' : passed;
  }

  /** Notes what an event says, and returns the failure that it reports. */
  #read(event: JsonObject, data: string, isNamedError: boolean): RpcError | undefined {
    const { type, response, message } = event;
    const inner = [response, message].find((part) => isObject(part) && isObject(part.usage)) as JsonObject | undefined;
    if (inner || event.usage || event.done) this.tokens = { ...this.tokens, ...tokensIn(inner ?? event) };
    const error =
      this.#format.nestedError?.(event) ?? (isNamedError || event.error || type === 'error' ? event : undefined);
    const code = this.#format.errorCode;
    const skips = this.#hasContent ? undefined : this.#skips;
    const failure =
      error && failureInEvent(code ? { code } : error, error === event ? data : JSON.stringify(error), skips);
    if (failure) return failure;
    this.isComplete = error !== undefined || (this.#format.isLast?.(event) ?? false);
    if (this.#format.isChunk(event) && !isPrefillProgress(event)) this.chunks++;
    return undefined;
  }

  #dataOf(text: string): string | undefined {
    return this.#isLines ? text.trim() || undefined : dataOf(text);
  }
}

/** llama.cpp sends these events if the request has `return_progress`. */
function isPrefillProgress({ prompt_progress: progress, content }: JsonObject): boolean {
  return isObject(progress) && !content;
}

/** How an API writes its streams. */
export interface StreamFormat {
  readonly contentType: 'text/event-stream' | 'application/x-ndjson';
  /** The types of the events that come before any content. */
  readonly openingTypes?: readonly string[];
  /** The status that every error event stands for. Default: the one in the event. */
  readonly errorCode?: number;
  /** Whether the event has generated content. */
  isChunk(event: JsonObject): boolean;
  /** Absent if the API's streams do not say when they are complete. */
  isLast?(event: JsonObject): boolean;
  /** Returns the part of an event that has an `error`, if the API nests it. */
  nestedError?(event: JsonObject): JsonObject | undefined;
  /**
   * Returns what the client gets of an event in which the server reports its failure. Default: the
   * event unchanged.
   */
  failureEvent?(event: JsonObject): string | undefined;
  /** Returns what ends a stream with this error. `sequence` is the number of events before it. */
  errorEvent(error: OpenAiError, sequence: number): string;
}
