import { isObject, type JsonObject } from '../relay/openai-error.ts';
import type { JsonBody } from './json-body.ts';

/**
 * What a gateway needs to know of a request for a streamed chat or completion. Of the messages it
 * keeps only the bytes.
 */
export class CompletionRequest {
  /** How many choices a complete response finishes. */
  readonly choices: number;
  readonly wantsUsage: boolean;
  /** Why no response to this request can be continued. */
  readonly obstacle: string | undefined;
  readonly #body: JsonBody;
  readonly #isChat: boolean;
  readonly #limits: readonly Limit[];
  readonly #minimums: readonly Limit[];

  constructor(body: JsonBody, json: JsonObject) {
    const { n, prompt, messages, stream_options: options } = json;
    const positive = (names: readonly string[]): Limit[] =>
      names.flatMap((name) => (typeof json[name] === 'number' && json[name] > 0 ? [[name, json[name]] as const] : []));
    this.choices = Math.max(
      1,
      Number(n ?? 1) * (Array.isArray(prompt) && typeof prompt[0] !== 'number' ? prompt.length : 1) || 1,
    );
    this.wantsUsage = isObject(options) && Boolean(options.include_usage);
    this.obstacle = obstacleOf(json);
    this.#body = body;
    this.#isChat = Array.isArray(messages);
    this.#limits = positive(LIMITS);
    this.#minimums = positive(MINIMUMS);
  }

  /** Whether this many tokens reach the client's `max_tokens`. */
  isSpentBy(tokens: number): boolean {
    return this.#limits.some(([, limit]) => limit <= tokens);
  }

  /**
   * The body that asks a server to go on from an answer. Without text, that is the original one.
   */
  continued({ text, reasoning, tokens }: PartialAnswer): Buffer {
    if (text === '') return this.#body.bytes;
    const counts = Object.fromEntries([
      ...this.#limits.map(([name, limit]) => [name, String(Math.max(1, limit - tokens))]),
      ...this.#minimums.map(([name, minimum]) => [name, String(Math.max(0, minimum - tokens))]),
    ]);
    const appended = (name: string, end: string): Buffer =>
      Buffer.concat([this.#body.opening(name) as Buffer, Buffer.from(end)]);
    if (!this.#isChat) return this.#body.with({ ...counts, prompt: appended('prompt', JSON.stringify(text).slice(1)) });
    // vLLM reads `reasoning`, and llama.cpp reads `reasoning_content`. SGLang drops the reasoning
    // of a continued message.
    const message = {
      role: 'assistant',
      content: text,
      ...(reasoning !== '' && { reasoning, reasoning_content: reasoning }),
    };
    const messages = appended('messages', `,${JSON.stringify(message)}]`);
    return this.#body.with({ ...counts, messages, continue_final_message: 'true', add_generation_prompt: 'false' });
  }
}

/** The part of an answer that earlier servers have written. */
export interface PartialAnswer {
  readonly text: string;
  readonly reasoning: string;
  /** Of both together. */
  readonly tokens: number;
}

type Limit = readonly [name: string, tokens: number];

/** A grammar, for one, would begin anew in the middle of the text. */
function obstacleOf(request: JsonObject): string | undefined {
  const { n, messages, prompt, response_format: format, tool_choice: toolChoice } = request;
  if ((n ?? 1) !== 1) return 'n is above 1';
  const hasGrammar = Object.entries(request).some(([name, value]) => value && CONSTRAINTS.test(name));
  const isForced = isObject(toolChoice) || toolChoice === 'required';
  if (hasGrammar || isForced || (isObject(format) && format.type !== 'text')) return 'its output is constrained';
  if (request.echo || request.suffix) return 'it has echo or a suffix';
  if (!Array.isArray(messages)) return typeof prompt === 'string' ? undefined : 'its prompt is not one text';
  if (messages.length === 0) return 'it has no messages';
  return messages.at(-1)?.role === 'assistant' ? 'it continues a message of the client' : undefined;
}

const LIMITS = ['max_tokens', 'max_completion_tokens', 'n_predict'];
const MINIMUMS = ['min_tokens'];
const CONSTRAINTS = /^(?:grammar|json_schema|regex|ebnf|structured_outputs|guided_.*)$/u;
