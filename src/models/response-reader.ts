import type { TokenCounts } from '../call/model-usage.ts';
import type { RpcError } from '../errors/rpc-error.ts';
import { isObject, type JsonObject, parseJson } from './openai-error.ts';
import type { ResponseHead } from './relay-method.ts';
import { abortIn, failureInEvent, isFailureStatus, serverAnswered, serverFailed } from './server-failure.ts';

/** Bytes for the client. Empty: nothing yet. */
export type Output = string | Uint8Array;

/** Reads the body of one server's response: says what the client gets of it, and whether the server has failed. Readers are pure. */
export interface ResponseReader {
  /** Returns what the client gets now. If these bytes show a {@link failure}, that is what came before it. */
  pass(bytes: Uint8Array): Output;
  /** The body is over. Returns the rest for the client, or sets {@link failure} if the body is incomplete. */
  end(): Output;
  readonly failure: RpcError | undefined;
  /** Whether the client has its whole answer, so that a broken connection does no harm. */
  readonly isComplete: boolean;
  /** Whether events are held back, so that the client needs comments to keep its connection open. */
  readonly isHolding: boolean;
  /** Grows with everything that the server sends, except comments and pings. */
  readonly progress: number;
  /** As far as the server has told them, or they could be counted. */
  readonly tokens: Readonly<Partial<TokenCounts>>;
}

/** What a response that is read as a whole must be. */
export interface WholeOptions {
  readonly maxBytes: number;
  /** `object`: a JSON object, unless it is an error. `noChoices`: the same, and the client asked for a stream. */
  readonly expects: 'object' | 'noChoices' | 'anything';
}

/** A response that the client gets only when all of it is there, so that another server can still take the request. */
export class WholeResponse implements ResponseReader {
  failure: RpcError | undefined;
  readonly isComplete = false;
  readonly isHolding = false;
  progress = 0;
  tokens: Partial<TokenCounts> = {};
  readonly #head: ResponseHead;
  readonly #options: WholeOptions;
  readonly #chunks: Uint8Array[] = [];

  constructor(head: ResponseHead, options: WholeOptions) {
    this.#head = head;
    this.#options = options;
  }

  pass(bytes: Uint8Array): Output {
    const { maxBytes } = this.#options;
    this.#chunks.push(bytes);
    this.progress += bytes.length;
    if (this.progress > maxBytes) this.failure = serverFailed('invalid', `sent a response of more than ${maxBytes} bytes`);
    return '';
  }

  end(): Output {
    const body = Buffer.concat(this.#chunks.splice(0));
    const { status } = this.#head;
    if (isFailureStatus(status)) this.failure = serverAnswered({ ...this.#head, body });
    else if (status < 400 && this.#options.expects !== 'anything') this.failure = this.#check(body.toString());
    return this.failure ? '' : body;
  }

  #check(text: string): RpcError | undefined {
    const json = parseJson(text);
    const { status } = this.#head;
    if (status >= 300 || !isObject(json)) return serverFailed('invalid', `responded with ${status} and no JSON object`);
    if (this.#options.expects === 'noChoices' && json.choices !== undefined)
      return serverFailed('invalid', 'responded without the stream that was asked for');
    this.tokens = tokensIn(json);
    return json.error || json.object === 'error' ? failureInEvent(json, text) : abortIn(json);
  }
}

/** A response whose bytes the client gets as they come. */
export class PassedResponse implements ResponseReader {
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

/** The counts that a response or an event has: in `usage`, or in the `timings` that llama.cpp sends without being asked. */
export function tokensIn({ usage, timings }: JsonObject): Partial<TokenCounts> {
  if (isObject(usage)) return countsOf(usage.prompt_tokens, usage.completion_tokens);
  return isObject(timings) ? countsOf(Number(timings.prompt_n) + Number(timings.cache_n ?? 0), timings.predicted_n) : {};
}

function countsOf(input: unknown, output: unknown): Partial<TokenCounts> {
  const isCount = (value: unknown): value is number => Number.isSafeInteger(value) && (value as number) >= 0;
  return { ...(isCount(input) && { input }), ...(isCount(output) && { output }) };
}
