// When a server fails in the middle of a streamed completion, another server can resume the stream.
// This file tracks what the client has received, decides which text the next server continues, and
// adds up the token counts of the servers.
import { isObject, type JsonObject } from '../relay/openai-error.ts';
import type { PartialCompletion } from './completion-request.ts';

/** The content of one response that the client has received so far, from all servers together. */
export interface SentContent {
  /**
   * The `id` and `created` fields of the first chunk. The chunks of later servers are given the
   * same values.
   */
  idFields: JsonObject | undefined;
  text: string;
  /** The reasoning (the model's thinking output) that precedes the text. */
  reasoning: string;
  /**
   * The number of chunks with content, including those of `reasoning`. Each chunk counts as one
   * token.
   */
  tokens: number;
  reasoningTokens: number;
  /**
   * The number of reasoning chunks that were abandoned because the next server started its
   * reasoning from the beginning. These chunks count neither in `usage` nor against `max_tokens`.
   */
  abandonedTokens: number;
  /** The number of tokens at the end of the text that consist only of whitespace. */
  trailingBlankTokens: number;
  /**
   * The reason why no other server can continue the text. Undefined if the text can be continued.
   */
  whyNotResumable: string | undefined;
}

export const NOTHING_SENT: SentContent = {
  idFields: undefined,
  text: '',
  reasoning: '',
  tokens: 0,
  reasoningTokens: 0,
  abandonedTokens: 0,
  trailingBlankTokens: 0,
  whyNotResumable: undefined,
};

/**
 * Returns the partial completion that the next server is asked to continue. Trailing whitespace is
 * removed, because many chat templates trim a message, and a final space usually belongs to the
 * next token.
 */
export function partialCompletionOf({ text, reasoning, tokens, trailingBlankTokens }: SentContent): PartialCompletion {
  return { text: text.trimEnd(), reasoning, tokens: tokens - trailingBlankTokens };
}

/** Whether the client has received reasoning, but no text of the reply yet. */
export function isOnlyReasoning({ text, reasoning, abandonedTokens }: SentContent): boolean {
  return (reasoning !== '' || abandonedTokens > 0) && text.trim() === '';
}

/**
 * Returns a copy of the state in which all reasoning so far counts as abandoned, for a server that
 * starts the reasoning from the beginning.
 */
export function withAbandonedReasoning(sent: SentContent): SentContent {
  const { tokens, reasoningTokens, abandonedTokens } = sent;
  return {
    ...sent,
    reasoning: '',
    reasoningTokens: 0,
    tokens: tokens - reasoningTokens,
    abandonedTokens: abandonedTokens + reasoningTokens,
  };
}

/** The point in a response at which a server continues the text of servers that have failed. */
export interface ResumePoint {
  /**
   * Trailing whitespace that the client has already received, but that was left out of the new
   * server's prompt. The server may generate this whitespace again.
   */
  sentWhitespace: string;
  /** The number of already generated tokens that the new server received as part of its prompt. */
  readonly tokens: number;
  /** How many of the `tokens` are reasoning. */
  readonly reasoningTokens: number;
  /**
   * Whether the stream had already reached the client's `max_tokens` when the new server took over.
   */
  readonly hasReachedMaxTokens: boolean;
}

/**
 * Converts the `usage` that the last server reported into the usage of the whole response. That
 * server counted the text of earlier servers as part of its prompt, whereas for the client this
 * text is output.
 */
export function joinUsage(usage: JsonObject, resumePoint: ResumePoint): JsonObject {
  const promptTokens = clientsPromptTokens(Number(usage.prompt_tokens ?? 0), resumePoint);
  const completionTokens =
    resumePoint.tokens + (resumePoint.hasReachedMaxTokens ? 0 : Number(usage.completion_tokens ?? 0));
  const joinedUsage: JsonObject = {
    ...usage,
    prompt_tokens: promptTokens,
    completion_tokens: completionTokens,
    total_tokens: promptTokens + completionTokens,
  };
  const { prompt_tokens_details: promptDetails, completion_tokens_details: completionDetails } = usage;
  // The server's cache may also have held the text that was generated earlier. That text is not
  // part of the client's prompt, so the count is capped at the prompt's length.
  if (isObject(promptDetails) && Number(promptDetails.cached_tokens) > promptTokens)
    joinedUsage.prompt_tokens_details = { ...promptDetails, cached_tokens: promptTokens };
  if (resumePoint.reasoningTokens === 0) return joinedUsage;
  if (isObject(completionDetails))
    joinedUsage.completion_tokens_details = { ...completionDetails, reasoning_tokens: resumePoint.reasoningTokens };
  // SGLang reports the reasoning tokens at the top level of `usage`.
  if (typeof usage.reasoning_tokens === 'number') joinedUsage.reasoning_tokens = resumePoint.reasoningTokens;
  return joinedUsage;
}

/**
 * Returns the length of the client's own prompt, in tokens. `reported` is the prompt length
 * according to a resuming server. It includes the output of earlier servers, so that output is
 * subtracted.
 *
 * If this would leave nothing, the server's chat template must have dropped the earlier reasoning.
 * Only the tokens of the earlier text are subtracted then.
 */
export function clientsPromptTokens(reported: number, { tokens, reasoningTokens }: ResumePoint): number {
  return reported > tokens ? reported - tokens : Math.max(0, reported - tokens + reasoningTokens);
}
