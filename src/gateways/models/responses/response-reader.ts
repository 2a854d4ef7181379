import type { RpcError } from '../../../base/errors/rpc-error.ts';
import type { TokenCounts } from '../../../rpc/meters/model-usage.ts';
import { isObject, type JsonObject, type OpenAiError, parseJson } from '../relay/openai-error.ts';
import type { ResponseHead } from '../relay/relay-method.ts';
import { JsonOutline } from './json-outline.ts';
import {
  abortIn,
  failureInEvent,
  isFailureStatus,
  isRefusalStatus,
  type ServerAnswer,
  type SkipsRefusal,
  serverAnswered,
  serverFailed,
  serverRefused,
} from './server-failure.ts';

/** Bytes for the client. Empty: nothing yet. */
export type Output = string | Uint8Array;

/**
 * Reads the body of one server's response: says what the client gets of it, and whether the server
 * has failed. Readers are pure.
 */
export interface ResponseReader {
  readonly kind: 'whole' | 'bytes' | 'events';
  /**
   * Returns what the client gets now. If these bytes show a {@link failure}, that is what came
   * before it.
   */
  pass(bytes: Uint8Array): Output;
  /**
   * The body is over. Returns the rest for the client, or sets {@link failure} if the body is
   * incomplete.
   */
  end(): Output;
  readonly failure: RpcError | undefined;
  /** Whether the client has its whole answer, so that a broken connection does no harm. */
  readonly isComplete: boolean;
  /**
   * Whether events are held back, so that the client needs comments to keep its connection open.
   */
  readonly isHolding: boolean;
  /** Grows with everything that the server sends, except comments and pings. */
  readonly progress: number;
  /** The token counts that the server has reported, or that could be counted. */
  readonly tokens: Readonly<Partial<TokenCounts>>;
}

/** The reader of a stream of events, which another server may be able to take over. */
export interface StreamReader extends ResponseReader {
  readonly kind: 'events';
  /** How many events with content the client has. */
  readonly chunks: number;
  /** Why no other server can take over now; undefined if one can. */
  readonly obstacle: string | undefined;
  /**
   * The body of the request for what the client does not have yet; undefined for the original one.
   */
  rest(): Buffer | undefined;
  /** What ends the stream with an error. `answer` is the last server's own. */
  errorEvent(error: OpenAiError, answer: ServerAnswer | undefined): string;
}

/** What a response that is read as a whole must be. */
export interface WholeOptions {
  readonly maxBytes: number;
  /**
   * `object`: a JSON object, unless it is an error. `noChoices`: the same, and the client asked for
   * a stream. `json`: any JSON.
   */
  readonly expects: 'object' | 'noChoices' | 'json' | 'anything';
  /** Default: the client gets each refusal. */
  readonly skips?: SkipsRefusal;
}

/**
 * A response that the client gets only when all of it is there, so that another server can still
 * take the request.
 */
export class WholeResponse implements ResponseReader {
  readonly kind = 'whole';
  failure: RpcError | undefined;
  readonly isComplete = false;
  readonly isHolding = false;
  progress = 0;
  tokens: Partial<TokenCounts> = {};
  /**
   * The body for the client, which is no part of the output. Joining it would double its memory.
   */
  readonly chunks: Uint8Array[] = [];
  readonly #head: ResponseHead;
  readonly #options: WholeOptions;
  readonly #isChecked: boolean;
  /** Set once the body is too large to be parsed whole. */
  #outline: JsonOutline | undefined;

  constructor(head: ResponseHead, options: WholeOptions) {
    this.#head = head;
    this.#options = options;
    this.#isChecked = head.status < 400 && options.expects !== 'anything';
  }

  pass(bytes: Uint8Array): Output {
    const { maxBytes } = this.#options;
    this.chunks.push(bytes);
    this.progress += bytes.length;
    if (this.progress > maxBytes)
      this.failure = serverFailed('invalid', `sent a response of more than ${maxBytes} bytes`);
    else if (this.#outline) this.#outline.add(bytes);
    else if (this.#isChecked && this.progress > PARSED_WHOLE_BYTES) {
      this.#outline = new JsonOutline();
      for (const chunk of this.chunks) this.#outline.add(chunk);
    }
    return '';
  }

  end(): Output {
    const { status } = this.#head;
    if (isFailureStatus(status)) this.failure = serverAnswered({ ...this.#head, body: this.#joined() });
    else if (isRefusalStatus(status) && this.#options.skips?.(status, this.#joined()))
      this.failure = serverRefused({ ...this.#head, body: this.#joined() });
    else if (this.#isChecked)
      this.failure = this.#check(this.#outline ? this.#outline.parse() : parseJson(this.#joined().toString()));
    if (this.failure) this.chunks.length = 0;
    return '';
  }

  #joined(): Buffer {
    return Buffer.concat(this.chunks);
  }

  #check(json: unknown): RpcError | undefined {
    const { status } = this.#head;
    if (this.#options.expects === 'json' && json !== undefined && !isObject(json)) return undefined;
    if (status >= 300 || !isObject(json)) return serverFailed('invalid', `responded with ${status} and no JSON object`);
    if (this.#options.expects === 'noChoices' && json.choices !== undefined)
      return serverFailed('invalid', 'responded without the stream that was asked for');
    this.tokens = tokensIn(json);
    return json.error || json.object === 'error'
      ? failureInEvent(json, this.#joined(), this.#options.skips)
      : abortIn(json);
  }
}

/** A response whose bytes the client gets as they come. */
export class PassedResponse implements ResponseReader {
  readonly kind = 'bytes';
  readonly failure: undefined = undefined;
  readonly isComplete = false;
  readonly isHolding = false;
  readonly tokens: Partial<TokenCounts> = {};
  progress = 0;

  pass(bytes: Uint8Array): Output {
    this.progress += bytes.length;
    return bytes;
  }

  end(): Output {
    return '';
  }
}

/**
 * The counts that a response or an event has: in `usage`, in Ollama's own fields, or in the
 * `timings` that llama.cpp sends unasked.
 */
export function tokensIn({
  usage,
  timings,
  prompt_eval_count: read,
  eval_count: written,
}: JsonObject): Partial<TokenCounts> {
  if (isObject(usage)) {
    // Anthropic's count leaves out what came from the cache.
    const input = usage.prompt_tokens ?? Number(usage.input_tokens) + Number(usage.cache_read_input_tokens ?? 0);
    return countsOf(input, usage.completion_tokens ?? usage.output_tokens);
  }
  if (read !== undefined) return countsOf(read, written);
  return isObject(timings)
    ? countsOf(Number(timings.prompt_n) + Number(timings.cache_n ?? 0), timings.predicted_n)
    : {};
}

function countsOf(input: unknown, output: unknown): Partial<TokenCounts> {
  const isCount = (value: unknown): value is number => Number.isSafeInteger(value) && (value as number) >= 0;
  return { ...(isCount(input) && { input }), ...(isCount(output) && { output }) };
}

const PARSED_WHOLE_BYTES = 65_536;
