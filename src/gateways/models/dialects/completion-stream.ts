import type { RpcError } from '../../../base/errors/rpc-error.ts';
import type { TokenCounts } from '../../../rpc/meters/model-usage.ts';
import { isObject, type JsonObject, type OpenAiError, parseJson, toErrorBody } from '../relay/openai-error.ts';
import { type StreamReader, tokensIn } from '../responses/response-reader.ts';
import { dataOf, EventSplitter, isPing } from '../responses/server-events.ts';
import {
  abortIn,
  failureInEvent,
  type ServerAnswer,
  type SkipsRefusal,
  serverFailed,
} from '../responses/server-failure.ts';
import type { CompletionRequest } from './completion-request.ts';
import {
  clientsPromptTokens,
  isOnlyReasoning,
  joinUsage,
  keptOf,
  NOTHING_SENT,
  type Seam,
  type Sent,
  withoutReasoning,
} from './completion-seam.ts';
import { EventTemplate } from './event-template.ts';

export interface CompletionOptions {
  /** Whether another server may continue the text. */
  readonly resumes: boolean;
  /** The most that is kept of an event, of a tool call and of the text, in characters. */
  readonly maxLength: number;
  /** Default: the client gets each refusal. */
  readonly skips?: SkipsRefusal;
}

/**
 * A streamed chat or completion from one server, on its way to the client, which gets whole events
 * only. The stream remembers what the client has, so that another server can write the rest: that
 * server's stream begins from this one.
 *
 * Servers differ in what they do with unfinished reasoning, so a response without any text yet
 * begins again.
 *
 * Two kinds of events are held back, because another server can begin them again: those before the
 * first content, and an unfinished tool call if a resume is possible. The progress of a prefill is
 * no content, but is passed on at once.
 */
export class CompletionStream implements StreamReader {
  readonly kind = 'events';
  failure: RpcError | undefined;
  progress = 0;
  readonly #request: CompletionRequest;
  readonly #options: CompletionOptions;
  readonly #splitter = new EventSplitter();
  readonly #sent: Sent;
  /** Set if an earlier server has begun the response. */
  readonly #seam: Seam | undefined;
  /** From a recent event that had only text. */
  #template: EventTemplate | undefined;
  #held: Event[] = [];
  #heldLength = 0;
  #holdsToolCall = false;
  #finishedChoices = 0;
  #hasUsage = false;
  /** Whether the client has content from this server. */
  #hasContent = false;
  #counts: Partial<TokenCounts> = {};
  /** `[DONE]` or an error event was passed on. */
  #isEnded = false;

  constructor(request: CompletionRequest, options: CompletionOptions, previous?: CompletionStream) {
    this.#request = request;
    this.#options = options;
    this.#sent = { ...(previous ? previous.#sent : NOTHING_SENT) };
    if (this.#sent.identity === undefined) return;
    if (isOnlyReasoning(this.#sent)) this.#sent = withoutReasoning(this.#sent);
    const { text, tokens } = keptOf(this.#sent);
    const { reasoningTokens } = this.#sent;
    this.#seam = {
      repeated: this.#sent.text.slice(text.length),
      tokens,
      reasoningTokens,
      isSpent: request.isSpentBy(tokens),
    };
  }

  get isHolding(): boolean {
    return this.#held.length > 0;
  }

  /** Whether the client has all that it asked for, except perhaps `[DONE]`. */
  get isComplete(): boolean {
    return (
      this.#isEnded || (this.#finishedChoices >= this.#request.choices && (this.#hasUsage || !this.#request.wantsUsage))
    );
  }

  /**
   * Without the server's own count, each chunk with content is a token, which is too few if a
   * server merges them.
   */
  get tokens(): Partial<TokenCounts> {
    return { output: this.#sent.tokens, ...this.#counts };
  }

  get chunks(): number {
    return this.#sent.tokens + this.#sent.abandonedTokens;
  }

  get obstacle(): string | undefined {
    const { obstacle, text } = this.#sent;
    if (this.#finishedChoices > 0) return 'its end is missing';
    if (this.chunks === 0) return undefined;
    if (!this.#options.resumes) return 'the gateway runs without --resume';
    if (obstacle !== undefined || (isOnlyReasoning(this.#sent) && this.#request.choices === 1)) return obstacle;
    return text.trimStart().startsWith('<think>') ? 'it has reasoning in its text' : this.#request.obstacle;
  }

  rest(): Buffer {
    return this.#request.continued(keptOf(this.#sent));
  }

  errorEvent(error: OpenAiError, answer: ServerAnswer | undefined): string {
    return toErrorEvent(answer?.body.toString() ?? JSON.stringify(error.body));
  }

  pass(bytes: Uint8Array): string {
    let passed = '';
    for (const event of this.#splitter.split(bytes))
      if (!this.#isEnded && !this.failure) passed += this.#passEvent(event);
    if (this.#splitter.unfinished.length + this.#heldLength > this.#options.maxLength)
      this.#invalid('sent an event without an end');
    return passed;
  }

  end(): string {
    // The last event may lack its empty line.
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
    this.#noteText(content, content);
    return text;
  }

  #parseEvent(text: string): string {
    const data = isPing(text) ? undefined : dataOf(text);
    if (data === undefined) return this.#passOther(text);
    this.progress++;
    if (data.trimEnd() === '[DONE]') {
      this.#isEnded = true;
      return this.#release() + DONE;
    }
    const chunk = parseJson(data);
    if (!isObject(chunk)) return this.#invalid('sent an event that is not a JSON object');
    if (chunk.error || chunk.object === 'error') return this.#passError(data);
    this.failure = abortIn(chunk);
    if (this.failure) return '';
    return this.#isHeld(chunk) ? this.#hold({ text, chunk }) : this.#release() + this.#send({ text, chunk });
  }

  #isHeld(chunk: JsonObject): boolean {
    const choice = firstChoice(chunk);
    if (choice.finish_reason || chunk.prompt_progress) return false;
    const delta = deltaOf(choice);
    this.#holdsToolCall ||= hasItems(delta.tool_calls) && this.#options.resumes && this.obstacle === undefined;
    if (this.#holdsToolCall) return true;
    if (this.#sent.identity !== undefined) return false;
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
   * Comments keep a connection open. Older builds of llama.cpp send errors in a field of their own.
   */
  #passOther(text: string): string {
    if (text.startsWith('error:')) return this.#passError(text.slice('error:'.length).trim());
    if (!/^\s*(?::|event:|id:|retry:|$)/u.test(text) && !isPing(text))
      return this.#invalid('sent something that is not a server-sent event');
    return this.#sent.identity === undefined ? this.#hold({ text, chunk: undefined }) : text;
  }

  #passError(data: string): string {
    const event = parseJson(data);
    const skips = this.#hasContent ? undefined : this.#options.skips;
    this.failure = isObject(event) ? failureInEvent(event, data, skips) : undefined;
    if (this.failure) return '';
    this.#isEnded = true;
    return toErrorEvent(data);
  }

  #invalid(what: string): string {
    this.failure ??= serverFailed('invalid', what);
    return '';
  }

  #release(): string {
    if (this.#held.length === 0) return '';
    const held = this.#held;
    this.#held = [];
    this.#heldLength = 0;
    this.#holdsToolCall = false;
    return held.map((event) => this.#send(event)).join('');
  }

  /** The client gets the event. */
  #send({ text, chunk }: Event): string {
    if (chunk === undefined) return text;
    const sent = this.#sent;
    const choice = firstChoice(chunk);
    const delta = deltaOf(choice);
    const content = contentOf(choice);
    const reasoning = reasoningOf(delta);
    if (this.#seam && this.#seam.tokens > 0 && reasoning !== '')
      return this.#invalid('continued the text as reasoning');
    if (this.#seam) this.#join(chunk, this.#seam);
    sent.identity ??= { id: chunk.id, created: chunk.created };
    const shown = contentOf(choice);
    const other = OTHER_CONTENT.find(([name]) => hasItems(delta[name]));
    if (other) sent.obstacle ??= other[1];
    const isContent = shown !== '' || reasoning !== '' || other !== undefined;
    if (isContent) sent.tokens++;
    this.#hasContent ||= isContent;
    if (reasoning !== '') this.#noteReasoning(reasoning, shown === '' ? 1 : 0);
    this.#noteText(shown, content);
    if (Array.isArray(chunk.choices))
      for (const each of chunk.choices) if (each?.finish_reason) this.#finishedChoices++;
    if (this.#finishedChoices > 0) this.#noteCounts(chunk);
    if (this.#seam) return `data: ${JSON.stringify(chunk)}\n\n`;
    if (shown !== '' && reasoning === '' && !other && sent.tokens % TEMPLATE_INTERVAL === 2)
      this.#template = EventTemplate.from(text, shown, contentIn);
    return text;
  }

  /** `shown` is what the client gets of a server's `content`. */
  #noteText(shown: string, content: string): void {
    const sent = this.#sent;
    if (shown !== '') sent.blankTokens = content.trim() === '' ? sent.blankTokens + 1 : 0;
    if (sent.text.length > this.#options.maxLength) sent.obstacle ??= 'it is too long';
    else if (this.#options.resumes) sent.text += shown;
  }

  #noteReasoning(reasoning: string, tokens: number): void {
    const sent = this.#sent;
    sent.reasoningTokens += tokens;
    // A message has its reasoning before its text.
    if (/\S/u.test(sent.text)) sent.obstacle ??= 'it has reasoning after its text';
    else if (sent.reasoning.length > this.#options.maxLength) sent.obstacle ??= 'it is too long';
    else if (this.#options.resumes) sent.reasoning += reasoning;
  }

  #noteCounts(chunk: JsonObject): void {
    const hasUsage = isObject(chunk.usage);
    if (this.#hasUsage && !hasUsage) return;
    this.#hasUsage = hasUsage;
    const { input, output } = tokensIn(chunk);
    // Only `usage` was corrected for the text that this server got as a part of its prompt.
    const seam = hasUsage ? undefined : this.#seam;
    if (input !== undefined) this.#counts.input = seam ? clientsPromptTokens(input, seam) : input;
    if (output !== undefined) this.#counts.output = output + (seam?.tokens ?? 0);
  }

  /** Changes a chunk of a later server so that it follows those of the first. */
  #join(chunk: JsonObject, seam: Seam): void {
    const choice = firstChoice(chunk);
    const delta = deltaOf(choice);
    Object.assign(chunk, this.#sent.identity);
    delete delta.role;
    const beginsAgain = this.#sent.abandonedTokens > 0 && this.#sent.reasoning === '';
    for (const name of beginsAgain ? REASONING_FIELDS : []) if (delta[name]) delta[name] = `\n\n${delta[name]}`;
    const content = contentOf(choice);
    if (content !== '') {
      let same = 0;
      while (same < seam.repeated.length && seam.repeated[same] === content[same]) same++;
      seam.repeated = same === content.length ? seam.repeated.slice(same) : '';
      // A request cannot ask for no token, and only its response has the usage.
      Object.assign(isObject(choice.delta) ? delta : choice, {
        [isObject(choice.delta) ? 'content' : 'text']: seam.isSpent ? '' : content.slice(same),
      });
    }
    if (seam.isSpent && choice.finish_reason) choice.finish_reason = 'length';
    if (isObject(chunk.usage)) chunk.usage = joinUsage(chunk.usage, seam);
  }
}

/**
 * The event that ends a stream with an error. `data` is the error as a server or the gateway has
 * written it.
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
 * Tokens between two attempts to make a template, which is wasted if all events differ. The first
 * token often has the role as well.
 */
const TEMPLATE_INTERVAL = 16;
const REASONING_FIELDS = ['reasoning_content', 'reasoning'];
/**
 * Fields of a delta besides text and reasoning, and why they keep a response from being continued.
 */
const OTHER_CONTENT: readonly (readonly [name: string, obstacle: string])[] = [
  ['tool_calls', 'it has a tool call'],
  ['function_call', 'it has a tool call'],
  ['refusal', 'it is a refusal'],
  ['audio', 'it has audio'],
];
