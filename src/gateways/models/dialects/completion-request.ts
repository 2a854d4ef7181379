import { isObject, type JsonObject } from '../relay/openai-error.ts';
import type { JsonBody } from './json-body.ts';

/**
 * The parts of a request for a streamed chat or completion that the gateway needs in order to
 * resume the stream on another server. The messages are kept only as raw bytes.
 */
export class CompletionRequest {
  /** The number of choices that must have a `finish_reason` before the response is complete. */
  readonly choices: number;
  readonly wantsUsage: boolean;
  readonly isChat: boolean;
  /**
   * The reason why a response to this request can never be resumed on another server. Undefined if
   * the request allows resuming.
   */
  readonly whyNotResumable: string | undefined;
  readonly #body: JsonBody;
  readonly #maxTokenFields: readonly TokenLimit[];
  readonly #minTokenFields: readonly TokenLimit[];

  constructor(body: JsonBody, json: JsonObject) {
    const { n, prompt, messages, stream_options: options } = json;
    const positiveFields = (names: readonly string[]): TokenLimit[] =>
      names.flatMap((name) => (typeof json[name] === 'number' && json[name] > 0 ? [[name, json[name]] as const] : []));
    this.choices = Math.max(
      1,
      Number(n ?? 1) * (Array.isArray(prompt) && typeof prompt[0] !== 'number' ? prompt.length : 1) || 1,
    );
    this.wantsUsage = isObject(options) && Boolean(options.include_usage);
    this.whyNotResumable = findWhyNotResumable(json);
    this.#body = body;
    this.isChat = Array.isArray(messages);
    this.#maxTokenFields = positiveFields(MAX_TOKEN_FIELDS);
    this.#minTokenFields = positiveFields(MIN_TOKEN_FIELDS);
  }

  reachesMaxTokens(tokens: number): boolean {
    return this.#maxTokenFields.some(([, limit]) => limit <= tokens);
  }

  /**
   * Returns a request body that asks a server to continue a partial completion. If no text has been
   * generated yet, returns the original body.
   */
  continuationBody({ text, reasoning, tokens }: PartialCompletion): Buffer {
    if (text === '') return this.#body.bytes;
    const remainingTokenLimits = Object.fromEntries([
      ...this.#maxTokenFields.map(([name, limit]) => [name, String(Math.max(1, limit - tokens))]),
      ...this.#minTokenFields.map(([name, minimum]) => [name, String(Math.max(0, minimum - tokens))]),
    ]);
    const appendToField = (name: string, end: string): Buffer =>
      Buffer.concat([this.#body.unclosedValue(name) as Buffer, Buffer.from(end)]);
    if (!this.isChat)
      return this.#body.with({
        ...remainingTokenLimits,
        prompt: appendToField('prompt', JSON.stringify(text).slice(1)),
      });
    // The reasoning is sent under two names, because vLLM reads `reasoning` and llama.cpp reads
    // `reasoning_content`. SGLang drops the reasoning of a continued message.
    const message = {
      role: 'assistant',
      content: text,
      ...(reasoning !== '' && { reasoning, reasoning_content: reasoning }),
    };
    const messages = appendToField('messages', `,${JSON.stringify(message)}]`);
    return this.#body.with({
      ...remainingTokenLimits,
      messages,
      continue_final_message: 'true',
      add_generation_prompt: 'false',
    });
  }
}

/** The part of a completion that earlier servers generated before they failed. */
export interface PartialCompletion {
  readonly text: string;
  readonly reasoning: string;
  /** The number of tokens in the text and the reasoning together. */
  readonly tokens: number;
}

type TokenLimit = readonly [name: string, tokens: number];

/**
 * Returns the reason why a response to this request cannot be resumed, or undefined if it can be.
 * For example, if a grammar constrains the output, the next server would start the grammar again in
 * the middle of the text.
 */
function findWhyNotResumable(request: JsonObject): string | undefined {
  const { n, messages, prompt, prompt_embeds: embeds, response_format: format, tool_choice: toolChoice } = request;
  // `n_cmpl` is llama.cpp's name for `n`.
  if ((n ?? 1) !== 1 || (request.n_cmpl ?? 1) !== 1) return 'n is above 1';
  const hasGrammar = Object.entries(request).some(([name, value]) => value && GRAMMAR_FIELDS.test(name));
  const isToolForced = isObject(toolChoice) || toolChoice === 'required';
  if (hasGrammar || isToolForced || (isObject(format) && format.type !== 'text')) return 'its output is constrained';
  if (request.echo || request.suffix) return 'it has echo or a suffix';
  if (!Array.isArray(messages)) return typeof prompt === 'string' && !embeds ? undefined : 'its prompt is not one text';
  if (messages.length === 0) return 'it has no messages';
  return messages.at(-1)?.role === 'assistant' ? 'it continues a message of the client' : undefined;
}

const MAX_TOKEN_FIELDS = ['max_tokens', 'max_completion_tokens', 'n_predict'];
const MIN_TOKEN_FIELDS = ['min_tokens'];
const GRAMMAR_FIELDS = /^(?:grammar|json_schema|regex|ebnf|structured_outputs|guided_.*)$/u;
