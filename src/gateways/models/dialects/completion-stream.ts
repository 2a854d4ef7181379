import type { RpcError } from '../../../base/errors/rpc-error.ts';
import type { TokenCounts } from '../../../rpc/meters/model-usage.ts';
import { isObject, type JsonObject, type OpenAiError, parseJson, toErrorBody } from '../relay/openai-error.ts';
import { type StreamReader, tokensIn } from '../responses/response-reader.ts';
import { dataOf, EventSplitter, isPing } from '../responses/server-events.ts';
import {
  abortIn,
  failureInEvent,
  type ShouldWithholdRefusal,
  serverFailed,
  type UpstreamResponse,
} from '../responses/server-failure.ts';
import type { CompletionRequest } from './completion-request.ts';
import { EventTemplate } from './event-template.ts';
import {
  clientsPromptTokens,
  isOnlyReasoning,
  joinUsage,
  NOTHING_SENT,
  partialCompletionOf,
  type ResumePoint,
  type SentContent,
  withAbandonedReasoning,
} from './resume-point.ts';

export interface CompletionOptions {
  /** Whether another server may continue the text. */
  readonly resumes: boolean;
  /**
   * The maximum number of characters that is buffered for one event, for a tool call, and for the
   * text so far.
   */
  readonly maxLength: number;
  /**
   * Decides whether a 4xx error event is withheld from the client so that another server can be
   * tried. By default, the client receives every such error.
   */
  readonly skips?: ShouldWithholdRefusal;
}

/**
 * Reads a streamed chat or completion (server-sent events) from one server, and passes only whole
 * events on to the client. The reader remembers what the client has received, so that another
 * server can generate the rest after a failure (mid-stream failover). The reader for the next
 * server is constructed from this one.
 *
 * Servers differ in how they handle unfinished reasoning, so a response that has no text yet is
 * started again from the beginning.
 *
 * Two kinds of events are held back, so that another server can generate them again: the events
 * before the first content, and an unfinished tool call if the stream can be resumed. Events that
 * report the progress of prompt processing (prefill) are not content, but are passed on
 * immediately.
 */
export class CompletionStream implements StreamReader {
  readonly kind = 'events';
  failure: RpcError | undefined;
  progress = 0;
  readonly #request: CompletionRequest;
  readonly #options: CompletionOptions;
  readonly #splitter = new EventSplitter();
  readonly #sent: SentContent;
  /** Set if this server continues a response that an earlier server started. */
  readonly #resumePoint: ResumePoint | undefined;
  /**
   * A template made from a recent event that contained only text. Later events that match the
   * template need not be parsed.
   */
  #template: EventTemplate | undefined;
  #held: Event[] = [];
  #heldLength = 0;
  #holdsToolCall = false;
  #finishedChoices = 0;
  #hasUsage = false;
  /** Whether the client has received content from this server. */
  #hasContent = false;
  #counts: Partial<TokenCounts> = {};
  /** Whether `[DONE]` or an error event has been passed on to the client. */
  #isEnded = false;

  constructor(request: CompletionRequest, options: CompletionOptions, previous?: CompletionStream) {
    this.#request = request;
    this.#options = options;
    this.#sent = { ...(previous ? previous.#sent : NOTHING_SENT) };
    if (this.#sent.idFields === undefined) return;
    if (isOnlyReasoning(this.#sent)) this.#sent = withAbandonedReasoning(this.#sent);
    const { text, tokens } = partialCompletionOf(this.#sent);
    const { reasoningTokens } = this.#sent;
    this.#resumePoint = {
      sentWhitespace: this.#sent.text.slice(text.length),
      tokens,
      reasoningTokens,
      hasReachedMaxTokens: request.reachesMaxTokens(tokens),
    };
  }

  get isHolding(): boolean {
    return this.#held.length > 0;
  }

  /** Whether the client has received everything that it asked for, except perhaps `[DONE]`. */
  get isComplete(): boolean {
    return (
      this.#isEnded || (this.#finishedChoices >= this.#request.choices && (this.#hasUsage || !this.#request.wantsUsage))
    );
  }

  /**
   * The token counts of the response. If the server reports no count, each chunk with content
   * counts as one token, which is too low if the server puts several tokens into a chunk.
   */
  get tokens(): Partial<TokenCounts> {
    return { output: this.#sent.tokens, ...this.#counts };
  }

  get chunks(): number {
    return this.#sent.tokens + this.#sent.abandonedTokens;
  }

  get whyNotResumable(): string | undefined {
    const { whyNotResumable, text } = this.#sent;
    if (this.#finishedChoices > 0) return 'its end is missing';
    if (this.chunks === 0) return undefined;
    if (!this.#options.resumes) return 'the gateway runs without --resume';
    if (whyNotResumable !== undefined || (isOnlyReasoning(this.#sent) && this.#request.choices === 1))
      return whyNotResumable;
    return text.trimStart().startsWith('<think>') ? 'it has reasoning in its text' : this.#request.whyNotResumable;
  }

  resumeBody(): Buffer {
    return this.#request.continuationBody(partialCompletionOf(this.#sent));
  }

  errorEvent(error: OpenAiError, response: UpstreamResponse | undefined): string {
    return toErrorEvent(response?.body.toString() ?? JSON.stringify(error.body));
  }

  pass(bytes: Uint8Array): string {
    let passed = '';
    for (const event of this.#splitter.split(bytes))
      if (!this.#isEnded && !this.failure) passed += this.#passEvent(event);
    if (this.#splitter.unfinished.length + this.#heldLength > this.#options.maxLength)
      this.#failAsInvalid('sent an event without an end');
    return passed;
  }

  end(): string {
    // The last event may lack the empty line that ends an event.
    const data = dataOf(this.#splitter.unfinished)?.trim();
    const last = data === '[DONE]' || parseJson(data ?? '') !== undefined ? this.pass(Buffer.from('\n\n')) : '';
    if (this.#isEnded || this.failure) return last;
    if (this.isComplete) return last + DONE;
    this.failure = serverFailed('broke_off', 'ended its stream early');
    return last;
  }

  #passEvent(text: string): string {
    const content = this.#held.length === 0 && this.#finishedChoices === 0 ? this.#template?.match(text) : undefined;
    if (content === undefined) return this.#parseEvent(text);
    this.progress++;
    this.#sent.tokens++;
    this.#recordText(content, content);
    return text;
  }

  #parseEvent(text: string): string {
    const data = isPing(text) ? undefined : dataOf(text);
    if (data === undefined) return this.#passOther(text);
    this.progress++;
    if (data.trimEnd() === '[DONE]') {
      this.#isEnded = true;
      return this.#releaseHeld() + DONE;
    }
    const chunk = parseJson(data);
    if (!isObject(chunk)) return this.#failAsInvalid('sent an event that is not a JSON object');
    if (chunk.error || chunk.object === 'error') return this.#passError(data);
    this.failure = abortIn(chunk);
    if (this.failure) return '';
    return this.#isHeld(chunk) ? this.#hold({ text, chunk }) : this.#releaseHeld() + this.#send({ text, chunk });
  }

  #isHeld(chunk: JsonObject): boolean {
    const choice = firstChoice(chunk);
    if (choice.finish_reason || chunk.prompt_progress) return false;
    const delta = deltaOf(choice);
    this.#holdsToolCall ||= hasItems(delta.tool_calls) && this.#options.resumes && this.whyNotResumable === undefined;
    if (this.#holdsToolCall) return true;
    if (this.#sent.idFields !== undefined) return false;
    return (
      contentOf(choice) === '' && reasoningOf(delta) === '' && !OTHER_CONTENT.some(([name]) => hasItems(delta[name]))
    );
  }

  #hold(event: Event): string {
    this.#held.push(event);
    this.#heldLength += event.text.length;
    return '';
  }

  /**
   * Handles a ping, or an event without a `data` field. Comments are passed on because they keep
   * the connection open. Older builds of llama.cpp send errors in a field named `error`.
   */
  #passOther(text: string): string {
    if (text.startsWith('error:')) return this.#passError(text.slice('error:'.length).trim());
    if (!/^\s*(?::|event:|id:|retry:|$)/u.test(text) && !isPing(text))
      return this.#failAsInvalid('sent something that is not a server-sent event');
    return this.#sent.idFields === undefined ? this.#hold({ text, chunk: undefined }) : text;
  }

  #passError(data: string): string {
    const event = parseJson(data);
    const skips = this.#hasContent ? undefined : this.#options.skips;
    this.failure = isObject(event) ? failureInEvent(event, data, skips) : undefined;
    if (this.failure) return '';
    this.#isEnded = true;
    return toErrorEvent(data);
  }

  #failAsInvalid(what: string): string {
    this.failure ??= serverFailed('invalid', what);
    return '';
  }

  #releaseHeld(): string {
    if (this.#held.length === 0) return '';
    const held = this.#held;
    this.#held = [];
    this.#heldLength = 0;
    this.#holdsToolCall = false;
    return held.map((event) => this.#send(event)).join('');
  }

  /** Records that the client receives this event, and returns the text to send. */
  #send({ text, chunk }: Event): string {
    if (chunk === undefined) return text;
    const sent = this.#sent;
    const choice = firstChoice(chunk);
    const delta = deltaOf(choice);
    const content = contentOf(choice);
    const reasoning = reasoningOf(delta);
    if (this.#resumePoint && this.#resumePoint.tokens > 0 && reasoning !== '')
      return this.#failAsInvalid('continued the text as reasoning');
    if (this.#resumePoint) this.#rewriteResumedChunk(chunk, this.#resumePoint);
    sent.idFields ??= { id: chunk.id, created: chunk.created };
    const shown = contentOf(choice);
    const otherContent = OTHER_CONTENT.find(([name]) => hasItems(delta[name]));
    if (otherContent) sent.whyNotResumable ??= otherContent[1];
    const isContent = shown !== '' || reasoning !== '' || otherContent !== undefined;
    if (isContent) sent.tokens++;
    this.#hasContent ||= isContent;
    if (reasoning !== '') this.#recordReasoning(reasoning, shown === '' ? 1 : 0);
    this.#recordText(shown, content);
    if (Array.isArray(chunk.choices))
      for (const each of chunk.choices) if (each?.finish_reason) this.#finishedChoices++;
    if (this.#finishedChoices > 0) this.#recordCounts(chunk);
    if (this.#resumePoint) return `data: ${JSON.stringify(chunk)}\n\n`;
    if (shown !== '' && reasoning === '' && !otherContent && sent.tokens % TEMPLATE_INTERVAL === 2)
      this.#template = EventTemplate.from(text, shown, contentIn);
    return text;
  }

  /**
   * Records text that the client receives. `content` is the text as the server sent it, and `shown`
   * is the part of it that is passed on.
   */
  #recordText(shown: string, content: string): void {
    const sent = this.#sent;
    if (shown !== '') sent.trailingBlankTokens = content.trim() === '' ? sent.trailingBlankTokens + 1 : 0;
    if (sent.text.length > this.#options.maxLength) sent.whyNotResumable ??= 'it is too long';
    else if (this.#options.resumes) sent.text += shown;
  }

  #recordReasoning(reasoning: string, tokens: number): void {
    const sent = this.#sent;
    sent.reasoningTokens += tokens;
    // A chat message can only express reasoning that precedes its text, so reasoning that follows
    // text cannot be handed to another server.
    if (/\S/u.test(sent.text)) sent.whyNotResumable ??= 'it has reasoning after its text';
    else if (sent.reasoning.length > this.#options.maxLength) sent.whyNotResumable ??= 'it is too long';
    else if (this.#options.resumes) sent.reasoning += reasoning;
  }

  #recordCounts(chunk: JsonObject): void {
    const hasUsage = isObject(chunk.usage);
    if (this.#hasUsage && !hasUsage) return;
    this.#hasUsage = hasUsage;
    const { input, output } = tokensIn(chunk);
    // A resuming server counts the earlier text as part of its prompt. `usage` has already been
    // corrected for that, but counts from other fields, such as `timings`, still need the
    // correction.
    const resumePoint = hasUsage ? undefined : this.#resumePoint;
    if (input !== undefined) this.#counts.input = resumePoint ? clientsPromptTokens(input, resumePoint) : input;
    if (output !== undefined) this.#counts.output = output + (resumePoint?.tokens ?? 0);
  }

  /** Rewrites a chunk from a resuming server so that the client sees one continuous response. */
  #rewriteResumedChunk(chunk: JsonObject, resumePoint: ResumePoint): void {
    const choice = firstChoice(chunk);
    const delta = deltaOf(choice);
    Object.assign(chunk, this.#sent.idFields);
    delete delta.role;
    const restartsReasoning = this.#sent.abandonedTokens > 0 && this.#sent.reasoning === '';
    for (const name of restartsReasoning ? REASONING_FIELDS : []) if (delta[name]) delta[name] = `\n\n${delta[name]}`;
    const content = contentOf(choice);
    if (content !== '') {
      let overlapLength = 0;
      while (
        overlapLength < resumePoint.sentWhitespace.length &&
        resumePoint.sentWhitespace[overlapLength] === content[overlapLength]
      )
        overlapLength++;
      resumePoint.sentWhitespace =
        overlapLength === content.length ? resumePoint.sentWhitespace.slice(overlapLength) : '';
      // If `max_tokens` was already reached, the new server's text is dropped. The server was asked
      // anyway because only its response contains the usage, and a request cannot ask for zero
      // tokens.
      Object.assign(isObject(choice.delta) ? delta : choice, {
        [isObject(choice.delta) ? 'content' : 'text']: resumePoint.hasReachedMaxTokens
          ? ''
          : content.slice(overlapLength),
      });
    }
    if (resumePoint.hasReachedMaxTokens && choice.finish_reason) choice.finish_reason = 'length';
    if (isObject(chunk.usage)) chunk.usage = joinUsage(chunk.usage, resumePoint);
  }
}

/**
 * Returns the event that ends a stream with an error. `data` is the error's text, as written by a
 * server or by the gateway.
 */
function toErrorEvent(data: string): string {
  return `data: ${toErrorBody(500, data).replace(/[\r\n]+/gu, ' ')}\n\n`;
}

interface Event {
  readonly text: string;
  /** Undefined for a comment or a ping. */
  readonly chunk: JsonObject | undefined;
}

function firstChoice({ choices }: JsonObject): JsonObject {
  return Array.isArray(choices) && isObject(choices[0]) ? choices[0] : {};
}

function deltaOf({ delta }: JsonObject): JsonObject {
  return isObject(delta) ? delta : {};
}

function contentOf(choice: JsonObject): string {
  const content = isObject(choice.delta) ? choice.delta.content : choice.text;
  return typeof content === 'string' ? content : '';
}

function reasoningOf({ reasoning_content: content, reasoning }: JsonObject): string {
  return String(content || reasoning || '');
}

function contentIn(event: string): string {
  const chunk = parseJson(dataOf(event) ?? '');
  return isObject(chunk) ? contentOf(firstChoice(chunk)) : '';
}

function hasItems(value: unknown): boolean {
  return Array.isArray(value) ? value.length > 0 : Boolean(value);
}

export const DONE = 'data: [DONE]\n\n';
/**
 * The number of tokens between two attempts to build an `EventTemplate`. The interval limits the
 * wasted work if no two events of a server have the same form. The first attempt is made at the
 * second token, because the first token's event often also contains the role.
 */
const TEMPLATE_INTERVAL = 16;
const REASONING_FIELDS = ['reasoning_content', 'reasoning'];
/**
 * The fields of a delta other than text and reasoning. A response that contains such a field cannot
 * be resumed, for the reason given beside the field.
 */
const OTHER_CONTENT: readonly (readonly [name: string, whyNotResumable: string])[] = [
  ['tool_calls', 'it has a tool call'],
  ['function_call', 'it has a tool call'],
  ['refusal', 'it is a refusal'],
  ['audio', 'it has audio'],
];
