// The bookkeeping of a resumed completion: what its client has, what the next server is told, and
// how the token counts add up.
import { isObject, type JsonObject } from '../relay/openai-error.ts';
import type { PartialAnswer } from './completion-request.ts';

/** What the client has, from all servers. */
export interface Sent {
  /** The `id` and `created` of the first chunk. */
  identity: JsonObject | undefined;
  text: string;
  /** The reasoning that leads to the text. */
  reasoning: string;
  /** Chunks with content, with those of `reasoning`. */
  tokens: number;
  reasoningTokens: number;
  /**
   * Chunks of reasoning that another server has begun again. They count neither in `usage` nor
   * against `max_tokens`.
   */
  abandonedTokens: number;
  /** The tokens at the end of the text that are only whitespace. */
  blankTokens: number;
  /** Why the text cannot be continued. */
  obstacle: string | undefined;
}

export const NOTHING_SENT: Sent = {
  identity: undefined,
  text: '',
  reasoning: '',
  tokens: 0,
  reasoningTokens: 0,
  abandonedTokens: 0,
  blankTokens: 0,
  obstacle: undefined,
};

/**
 * What the next server is told of the text. Many templates trim a message, and its last space
 * usually belongs to the next token.
 */
export function keptOf({ text, reasoning, tokens, blankTokens }: Sent): PartialAnswer {
  return { text: text.trimEnd(), reasoning, tokens: tokens - blankTokens };
}

/** Whether the client has reasoning, and no word of the answer. */
export function isOnlyReasoning({ text, reasoning, abandonedTokens }: Sent): boolean {
  return (reasoning !== '' || abandonedTokens > 0) && text.trim() === '';
}

/** The state in which the reasoning begins again. */
export function withoutReasoning(sent: Sent): Sent {
  const { tokens, reasoningTokens, abandonedTokens } = sent;
  return {
    ...sent,
    reasoning: '',
    reasoningTokens: 0,
    tokens: tokens - reasoningTokens,
    abandonedTokens: abandonedTokens + reasoningTokens,
  };
}

/** Where a server goes on from the text of earlier ones. */
export interface Seam {
  /** Whitespace that the client has, and that this server may send again. */
  repeated: string;
  /** The tokens that this server got as a part of its prompt. */
  readonly tokens: number;
  /** How many of the `tokens` are reasoning. */
  readonly reasoningTokens: number;
  /** The stream has reached the client's `max_tokens`. */
  readonly isSpent: boolean;
}

/** Turns the last server's `usage` into that of the whole response. */
export function joinUsage(usage: JsonObject, seam: Seam): JsonObject {
  const prompt = clientsPromptTokens(Number(usage.prompt_tokens ?? 0), seam);
  const completion = seam.tokens + (seam.isSpent ? 0 : Number(usage.completion_tokens ?? 0));
  const joined: JsonObject = {
    ...usage,
    prompt_tokens: prompt,
    completion_tokens: completion,
    total_tokens: prompt + completion,
  };
  const { prompt_tokens_details: read, completion_tokens_details: written } = usage;
  // The server's cache may also have held the text so far, which is no part of the client's prompt.
  if (isObject(read) && Number(read.cached_tokens) > prompt)
    joined.prompt_tokens_details = { ...read, cached_tokens: prompt };
  if (seam.reasoningTokens === 0) return joined;
  if (isObject(written)) joined.completion_tokens_details = { ...written, reasoning_tokens: seam.reasoningTokens };
  // SGLang has the count here.
  if (typeof usage.reasoning_tokens === 'number') joined.reasoning_tokens = seam.reasoningTokens;
  return joined;
}

/**
 * A prompt that is shorter than the answer so far shows that the server's template has dropped the
 * reasoning.
 */
export function clientsPromptTokens(reported: number, { tokens, reasoningTokens }: Seam): number {
  return reported > tokens ? reported - tokens : Math.max(0, reported - tokens + reasoningTokens);
}
