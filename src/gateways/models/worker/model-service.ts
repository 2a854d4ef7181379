import { randomUUID } from 'node:crypto';
import { invalidArgument } from '../../../base/errors/expect.ts';
import { RpcError } from '../../../base/errors/rpc-error.ts';
import { systemClock } from '../../../base/system/system-clock.ts';
import type { CallContext } from '../../../rpc/calls/call-context.ts';
import type { ServiceRegistration } from '../../../rpc/services/service.ts';
import { DONE } from '../dialects/completion-stream.ts';
import { CHAT_PATH } from '../dialects/routes.ts';
import { isObject, type JsonObject, parseJson } from '../relay/openai-error.ts';
import {
  type RelayedRequest,
  type ResponseHead,
  type ResponsePart,
  relayService,
  unlistedPath,
} from '../relay/relay-method.ts';
import { toEvent } from '../responses/server-events.ts';

/** A message of a conversation. */
export interface ChatMessage {
  /** `system`, `developer`, `user`, `assistant` or `tool`. */
  readonly role: string;
  /** The text of the message. Other parts, such as images, are in {@link ChatRequest.body}. */
  readonly content: string;
}

/** The request that a chat model's generator receives. */
export interface ChatRequest {
  readonly model: string;
  readonly messages: readonly ChatMessage[];
  /**
   * The beginning of the reply, which the client has already received. The generator must continue
   * this text and yield only the rest. Empty for a new reply.
   */
  readonly answered: string;
  /** The generator is stopped after it has yielded this many strings. */
  readonly maxTokens: number | undefined;
  readonly temperature: number | undefined;
  /** The whole request body, for all other parameters. */
  readonly body: Readonly<Record<string, unknown>>;
}

/** The optional return value of a chat model's generator. */
export interface ChatEnd {
  /** The number of tokens in the prompt, which is reported in `usage`. Default 0. */
  readonly promptTokens?: number;
  /** The reason why the reply ended. Default `stop`, or `length` after `maxTokens` strings. */
  readonly finishReason?: 'stop' | 'length' | 'content_filter';
}

/**
 * A generator function that yields the text of a reply. Each yielded string counts as one token.
 * The generator should stop when `context.signal` aborts.
 */
export type Generate = (
  request: ChatRequest,
  context: CallContext,
) => AsyncIterable<string, Returned> | Iterable<string, Returned>;

// biome-ignore lint/suspicious/noConfusingVoidType: a generator without a return statement returns void
type Returned = ChatEnd | void;

/**
 * Creates the service for a chat model. Use the result as the default export of a module that
 * `serveModel` runs in a thread.
 *
 * The generator yields only the text that follows `answered`, and may return `{ promptTokens }` for
 * `usage`.
 *
 * @example
 * export default modelService(async function* ({ messages, answered }, { signal }) { … });
 */
export function modelService(generate: Generate): ServiceRegistration {
  if (typeof generate !== 'function')
    throw invalidArgument('generate', 'an async generator function that yields text', generate);
  return relayService((relayed, context) => {
    const request = toChatRequest(relayed);
    const reply = new GeneratedReply(request, generate(request, context));
    return request.body.stream === true ? reply.asEvents() : reply.asJson();
  });
}

/** Formats the output of a generator as a chat completion of OpenAI's API. */
class GeneratedReply {
  readonly #request: ChatRequest;
  readonly #generator: ReturnType<Generate>;
  readonly #idFields: JsonObject;
  #tokenCount = 0;
  #result: ChatEnd = {};

  constructor(request: ChatRequest, source: ReturnType<Generate>) {
    this.#request = request;
    this.#generator = source;
    this.#idFields = {
      id: `chatcmpl-${randomUUID()}`,
      created: Math.floor(systemClock.wallNow() / 1_000),
      model: request.model,
    };
  }

  /**
   * Yields the reply as server-sent events. Nothing is sent before the first text, so that an error
   * before that point can still be reported with an HTTP error status.
   */
  async *asEvents(): AsyncGenerator<ResponsePart, void> {
    let head: ResponseHead | undefined = EVENT_STREAM_HEAD;
    const formatEvent = (rest: JsonObject): string =>
      toEvent(JSON.stringify({ ...this.#idFields, object: 'chat.completion.chunk', ...rest }));
    const formatChoiceEvent = (delta: JsonObject, reason: string | null): string =>
      formatEvent({
        choices: [{ index: 0, delta: head ? { role: 'assistant', ...delta } : delta, finish_reason: reason }],
      });
    for await (const content of this.#textPieces()) {
      yield { head, bytes: Buffer.from(formatChoiceEvent({ content }, null)) };
      head = undefined;
    }
    const { stream_options: options } = this.#request.body;
    const usageEvent =
      isObject(options) && options.include_usage ? formatEvent({ choices: [], usage: this.#usage() }) : '';
    yield { head, bytes: Buffer.from(formatChoiceEvent({}, this.#finishReason()) + usageEvent + DONE) };
  }

  async *asJson(): AsyncGenerator<ResponsePart, void> {
    let content = '';
    for await (const textPiece of this.#textPieces()) content += textPiece;
    const choices = [{ index: 0, message: { role: 'assistant', content }, finish_reason: this.#finishReason() }];
    yield {
      head: JSON_RESPONSE_HEAD,
      bytes: Buffer.from(
        JSON.stringify({ ...this.#idFields, object: 'chat.completion', choices, usage: this.#usage() }),
      ),
    };
  }

  /**
   * Yields the generator's non-empty strings, up to `maxTokens`. At the limit, the generator is
   * advanced once more, so that a generator which respects the limit can finish and return its
   * `promptTokens`.
   */
  async *#textPieces(): AsyncGenerator<string, void> {
    for await (const textPiece of this.#captureResult()) {
      if (typeof textPiece !== 'string')
        throw new TypeError(`A chat model must yield strings, and yielded ${typeof textPiece}`);
      if (this.#tokenCount === this.#request.maxTokens) return;
      if (textPiece === '') continue;
      this.#tokenCount++;
      yield textPiece;
    }
  }

  async *#captureResult(): AsyncGenerator<string, void> {
    this.#result = (yield* this.#generator) ?? {};
  }

  #finishReason(): string {
    return this.#result.finishReason ?? (this.#tokenCount === this.#request.maxTokens ? 'length' : 'stop');
  }

  #usage(): JsonObject {
    const { promptTokens = 0 } = this.#result;
    return {
      prompt_tokens: promptTokens,
      completion_tokens: this.#tokenCount,
      total_tokens: promptTokens + this.#tokenCount,
    };
  }
}

/** @throws RpcError `INVALID_ARGUMENT`, `NOT_FOUND` */
function toChatRequest({ target, body: bytes }: RelayedRequest): ChatRequest {
  const [path = ''] = target.split('?', 1);
  if (path !== CHAT_PATH) throw unlistedPath(path, [CHAT_PATH]);
  const body = parseJson(new TextDecoder().decode(bytes));
  if (!isObject(body) || !Array.isArray(body.messages) || body.messages.length === 0)
    throw new RpcError('INVALID_ARGUMENT', 'The body needs "messages", a list with at least one message');
  const { temperature = null, n = null } = body;
  const maxTokens = body.max_completion_tokens ?? body.max_tokens ?? undefined;
  if (maxTokens !== undefined && !(Number.isSafeInteger(maxTokens) && (maxTokens as number) > 0))
    throw invalidArgument('max_tokens', 'an integer of at least 1', maxTokens);
  if (temperature !== null && typeof temperature !== 'number')
    throw invalidArgument('temperature', 'a number', temperature);
  if ((n ?? 1) !== 1) throw invalidArgument('n', '1 for this model', n);
  const messages = body.messages.map(toMessage);
  const replyPrefix =
    body.continue_final_message === true && messages.at(-1)?.role === 'assistant' ? messages.pop()?.content : undefined;
  const settings = { maxTokens: maxTokens as number | undefined, temperature: temperature ?? undefined };
  return { model: String(body.model), messages, answered: replyPrefix ?? '', ...settings, body };
}

function toMessage(message: unknown, index: number): ChatMessage {
  const { role, content = null } = isObject(message) ? message : ({} as JsonObject);
  if (typeof role !== 'string' || !(content === null || typeof content === 'string' || Array.isArray(content)))
    throw new RpcError(
      'INVALID_ARGUMENT',
      `messages[${index}] needs a "role", and a "content" that is a text or a list of parts`,
    );
  const textParts = Array.isArray(content)
    ? content.map((part) => (typeof part?.text === 'string' ? part.text : ''))
    : [content ?? ''];
  return { role, content: textParts.join('') };
}

const EVENT_STREAM_HEAD: ResponseHead = { status: 200, headers: [['content-type', 'text/event-stream']] };
const JSON_RESPONSE_HEAD: ResponseHead = { status: 200, headers: [['content-type', 'application/json']] };
