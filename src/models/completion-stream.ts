import { StringDecoder } from 'node:string_decoder';
import { badGateway, isObject, type JsonObject, parseJson, toErrorBody } from './openai-error.ts';

export interface CompletionOptions {
  /** Whether a text may be continued by another server. */
  readonly resumes: boolean;
  /** The most that is kept of an event, of a tool call and of the text, in characters. */
  readonly maxLength: number;
}

/**
 * A streamed completion on its way to the client, which gets whole events only. It remembers what the client has, so that another server
 * can write the rest.
 */
export class CompletionStream {
  /** Chunks with content that the client has. They count as tokens, which is too few if a server merges them. */
  tokens = 0;
  /** `[DONE]` or an error event was passed on. */
  isEnded = false;
  /** The present server has said that it failed, and another one is to take over. The rest of its events are dropped. */
  hasFailed = false;
  readonly #request: JsonObject;
  readonly #options: CompletionOptions;
  #decoder = new StringDecoder();
  /** The beginning of an event. */
  #unfinished = '';
  /** Events of a tool call that is not complete. The client could not use it yet, and another server can begin it again. */
  #held: Event[] = [];
  #heldLength = 0;
  #identity: JsonObject | undefined;
  #text = '';
  /** The tokens at the end of the text that are only whitespace. */
  #blankTokens = 0;
  /** Why what the client has cannot be continued. */
  #obstacle: string | undefined;
  #finishedChoices = 0;
  #hasUsage = false;
  /** Set once another server has taken over. */
  #seam: Seam | undefined;
  /** What broke the stream after the events that {@link pass} returned last. */
  fault: Error | undefined;

  constructor(request: JsonObject, options: CompletionOptions) {
    this.#request = request;
    this.#options = options;
  }

  /** Whether the client has all that it asked for, except perhaps `[DONE]`. */
  get isComplete(): boolean {
    const { n, prompt, stream_options: options } = this.#request;
    const prompts = Array.isArray(prompt) && typeof prompt[0] !== 'number' ? prompt.length : 1;
    return this.#finishedChoices >= Number(n ?? 1) * prompts && (this.#hasUsage || !(isObject(options) && options.include_usage));
  }

  /** Why no other server can take over now; undefined if one can. */
  get obstacle(): string | undefined {
    if (this.tokens === 0 && this.#finishedChoices === 0) return undefined;
    if (this.#finishedChoices > 0) return 'its end is missing';
    if (!this.#options.resumes) return 'the gateway runs without --resume';
    return this.#obstacle ?? (this.#text.trimStart().startsWith('<think>') ? 'it has reasoning' : obstacleOf(this.#request));
  }

  /** Returns the events that these bytes complete, up to a {@link fault}. */
  pass(bytes: Uint8Array): string {
    const events = (this.#unfinished + this.#decoder.write(bytes as Buffer)).split(EVENT_END);
    this.#unfinished = events.pop() as string;
    let passed = '';
    try {
      for (const event of events) if (!this.isEnded && !this.hasFailed) passed += this.#passEvent(event);
      if (this.#unfinished.length + this.#heldLength > this.#options.maxLength) throw badGateway('sent an event without an end');
    } catch (error) {
      this.fault = error as Error;
    }
    return passed;
  }

  /** The server has ended its response. Returns a last event that lacked its empty line. */
  end(): string {
    const data = dataOf(this.#unfinished)?.trim();
    return data === '[DONE]' || parseJson(data ?? '') !== undefined ? this.pass(Buffer.from('\n\n')) : '';
  }

  /** Forgets what the client did not get. Returns the request for the rest, or undefined if that is the original one. */
  restart(): JsonObject | undefined {
    this.hasFailed = false;
    this.#decoder = new StringDecoder();
    this.#unfinished = '';
    this.#held = [];
    this.#heldLength = 0;
    const request = { ...this.#request };
    // Many templates trim a message, and its last space usually belongs to the next token.
    const kept = this.#text.trimEnd();
    const tokens = this.tokens - this.#blankTokens;
    const limits = LIMITS.filter((name) => typeof request[name] === 'number' && request[name] > 0);
    const isSpent = limits.some((name) => (request[name] as number) <= tokens);
    if (this.#identity) this.#seam = { repeated: this.#text.slice(kept.length), tokens, isSpent };
    if (kept === '') return undefined;
    for (const name of limits) request[name] = Math.max(1, (request[name] as number) - tokens);
    if (!Array.isArray(request.messages)) return { ...request, prompt: request.prompt + kept };
    const messages = [...request.messages, { role: 'assistant', content: kept }];
    return { ...request, messages, continue_final_message: true, add_generation_prompt: false };
  }

  #passEvent(text: string): string {
    const data = dataOf(text);
    if (data === undefined) return this.#passOther(text);
    if (data.trimEnd() === '[DONE]') {
      const held = this.#release();
      this.isEnded = true;
      return held + DONE;
    }
    const chunk = parseJson(data);
    if (!isObject(chunk)) throw badGateway('sent an event that is not a JSON object');
    if (chunk.error || chunk.object === 'error') {
      // That is how vLLM dies. If a later server says the same, it is about the request.
      const { code } = isObject(chunk.error) ? chunk.error : chunk;
      this.hasFailed = Number(code) >= 500 && this.tokens > 0 && this.#seam === undefined && this.obstacle === undefined;
      return this.hasFailed ? '' : this.#passError(data);
    }
    const choice = firstChoice(chunk);
    const isToolCall = this.#held.length > 0 || hasItems(deltaOf(choice).tool_calls);
    if (!this.#options.resumes || !isToolCall || choice.finish_reason) return this.#release() + this.#send({ text, chunk });
    this.#held.push({ text, chunk });
    this.#heldLength += text.length;
    return '';
  }

  /** Comments keep a connection open. Older builds of llama.cpp send errors in a field of their own. */
  #passOther(text: string): string {
    if (text.startsWith('error:')) return this.#passError(text.slice('error:'.length));
    if (/^\s*(?::|event:|id:|retry:|$)/u.test(text)) return `${text}\n\n`;
    throw badGateway('sent something that is not a server-sent event');
  }

  #passError(data: string): string {
    this.isEnded = true;
    return `data: ${toErrorBody(500, data).replaceAll('\n', ' ')}\n\n`;
  }

  #release(): string {
    if (this.#held.length === 0) return '';
    this.#heldLength = 0;
    return this.#held
      .splice(0)
      .map((event) => this.#send(event))
      .join('');
  }

  /** The client gets the event. */
  #send({ text, chunk }: Event): string {
    const choice = firstChoice(chunk);
    const delta = deltaOf(choice);
    const content = contentOf(choice);
    if (this.#seam) this.#join(chunk, this.#seam);
    this.#identity ??= { id: chunk.id, created: chunk.created };
    const shown = contentOf(choice);
    const other = OTHER_CONTENT.find(([name]) => hasItems(delta[name]));
    if (other) this.#obstacle ??= other[1];
    if (shown !== '' || other) this.tokens++;
    if (shown !== '') this.#blankTokens = content.trim() === '' ? this.#blankTokens + 1 : 0;
    if (this.#text.length > this.#options.maxLength) this.#obstacle ??= 'it is too long';
    else if (this.#options.resumes) this.#text += shown;
    if (Array.isArray(chunk.choices)) for (const each of chunk.choices) if (each?.finish_reason) this.#finishedChoices++;
    if (isObject(chunk.usage) && this.#finishedChoices > 0) this.#hasUsage = true;
    return this.#seam ? `data: ${JSON.stringify(chunk)}\n\n` : `${text}\n\n`;
  }

  /** Changes a chunk of a later server so that it follows those of the first. */
  #join(chunk: JsonObject, seam: Seam): void {
    const choice = firstChoice(chunk);
    const delta = deltaOf(choice);
    if (seam.tokens > 0 && (delta.reasoning_content || delta.reasoning)) throw badGateway('continued the text as reasoning');
    Object.assign(chunk, this.#identity);
    delete delta.role;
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

interface Event {
  readonly text: string;
  readonly chunk: JsonObject;
}

/** Where a server goes on from the text of earlier ones. */
interface Seam {
  /** Whitespace that the client has, and that this server may send again. */
  repeated: string;
  /** Those that it got as a part of its prompt. */
  readonly tokens: number;
  /** They are as many as the client allowed. */
  readonly isSpent: boolean;
}

function joinUsage(usage: JsonObject, { tokens, isSpent }: Seam): JsonObject {
  const prompt = Math.max(0, Number(usage.prompt_tokens ?? 0) - tokens);
  const completion = tokens + (isSpent ? 0 : Number(usage.completion_tokens ?? 0));
  const joined = { ...usage, prompt_tokens: prompt, completion_tokens: completion, total_tokens: prompt + completion };
  const { prompt_tokens_details: details } = usage;
  // The server's cache may also have held the text so far, which is no part of the client's prompt.
  const isBeyondPrompt = isObject(details) && Number(details.cached_tokens) > prompt;
  return isBeyondPrompt ? { ...joined, prompt_tokens_details: { ...details, cached_tokens: prompt } } : joined;
}

/** Why no response to this request can be continued. A grammar, for one, would begin anew in the middle of the text. */
function obstacleOf(request: JsonObject): string | undefined {
  const { n, messages, prompt, response_format: format, tool_choice: toolChoice } = request;
  if ((n ?? 1) !== 1) return 'n is above 1';
  const hasGrammar = Object.entries(request).some(([name, value]) => value && CONSTRAINTS.test(name));
  const isForced = isObject(toolChoice) || toolChoice === 'required';
  if (hasGrammar || isForced || (isObject(format) && format.type !== 'text')) return 'its output is constrained';
  if (request.echo || request.suffix) return 'it has echo or a suffix';
  if (Array.isArray(messages)) return messages.at(-1)?.role === 'assistant' ? 'it continues a message of the client' : undefined;
  return typeof prompt === 'string' ? undefined : 'its prompt is not one text';
}

/** The data of an event; undefined if it has none. */
function dataOf(event: string): string | undefined {
  if (event.startsWith('data: ') && !event.includes('\n')) return event.slice('data: '.length);
  const lines = event.split(/\r?\n/u).filter((line) => line.startsWith('data:'));
  return lines.length === 0 ? undefined : lines.map((line) => line.replace(/^data: ?/u, '')).join('\n');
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

function hasItems(value: unknown): boolean {
  return Array.isArray(value) ? value.length > 0 : Boolean(value);
}

export const DONE = 'data: [DONE]\n\n';
const EVENT_END = /\r?\n\r?\n/u;
const LIMITS = ['max_tokens', 'max_completion_tokens', 'n_predict'];
const CONSTRAINTS = /^(?:grammar|json_schema|regex|ebnf|structured_outputs|guided_.*)$/u;
/** Fields of a delta besides text, and why they keep a response from being continued. */
const OTHER_CONTENT: readonly (readonly [name: string, obstacle: string])[] = [
  ['reasoning_content', 'it has reasoning'],
  ['reasoning', 'it has reasoning'],
  ['tool_calls', 'it has a tool call'],
  ['function_call', 'it has a tool call'],
  ['refusal', 'it is a refusal'],
  ['audio', 'it has audio'],
];
