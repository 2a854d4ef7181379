// Determines the length in tokens of a prompt that a server has refused. The gateway has no
// tokenizer, so it takes the length from the text of the refusal, or else estimates it from the
// size of the body.
import { JsonBody } from '../dialects/json-body.ts';
import { closingQuote } from '../responses/json-summary.ts';
import type { UpstreamResponse } from '../responses/server-failure.ts';

/**
 * Returns the context length in tokens that a request with a JSON body needs, given the responses
 * with which servers have refused the request.
 */
export function contextNeeded(
  request: { readonly target: string; readonly body: Buffer },
  refusals: readonly UpstreamResponse[],
): number {
  const refusalText = refusals.map(({ body }) => body.toString('latin1', 0, READ_BYTES)).join();
  const numbers = (pattern: RegExp): number[] => [...refusalText.matchAll(pattern)].map(([, digits]) => Number(digits));
  const { target, body } = request;
  // In a batch of embeddings, each input must fit the context separately, and a refusal gives the
  // length of only one input.
  const inputs = /^\/\w+\/embed/u.test(target) ? new JsonBody(body).items('input') : [];
  const exactTokens = Math.max(0, ...numbers(PROMPT_TOKENS));
  if (exactTokens > 0 && inputs.length <= 1) return exactTokens * TEMPLATE_MARGIN;
  const hasTexts = inputs.length > 0 && inputs.every((input) => input.includes('"'));
  const lowerBounds = numbers(LOWER_BOUND);
  // If a refusal gives a lower bound, its other numbers are ignored. They include `max_tokens`,
  // which is not part of the prompt.
  const mentionedTokens = lowerBounds.length > 0 ? lowerBounds : numbers(ANY_TOKENS);
  return (
    Math.max(exactTokens, ...mentionedTokens, ...(hasTexts ? inputs : [body]).map(estimateTokens)) * TEMPLATE_MARGIN
  );
}

function estimateTokens(json: Buffer): number {
  let tokens = json.length / BYTES_PER_TOKEN;
  for (const prefix of IMAGE_PREFIXES)
    for (let at = json.indexOf(prefix); at >= 0; ) {
      const start = at + prefix.length;
      const end = closingQuote(json, start);
      if (BASE64.test(json.toString('latin1', start, start + 64)))
        tokens += IMAGE_TOKENS - (end - start) / BYTES_PER_TOKEN;
      at = json.indexOf(prefix, end);
    }
  return tokens;
}

/**
 * Patterns for the text that precedes the prompt's length, in refusals that give the exact length.
 * When `max_tokens` is too large, SGLang and early versions of vLLM first give the sum of the
 * prompt and `max_tokens`, which these patterns must not match.
 */
const BEFORE_PROMPT_TOKENS = [
  // llama.cpp, and SGLang for a prompt that is too long by itself
  /"n_prompt_tokens": ?|input \(|Input length \(/u,
  // SGLang
  /tokens: (?=\d+ tokens from the input messages)/u,
  // Early versions of vLLM
  /you requested (?=\d+ tokens(?! \())|tokens \((?=\d+ in the messages, \d+ in the completion)/u,
  // Later versions of vLLM, as long as they count the whole prompt. Current versions stop counting
  // at the limit and say "at least", which only `LOWER_BOUND` matches.
  /request has |prompt \(length |prompt contains (?=\d+ input tokens)/u,
];
const PROMPT_TOKENS = new RegExp(`(?:${BEFORE_PROMPT_TOKENS.map(({ source }) => source).join('|')})(\\d{1,9})`, 'gu');
/**
 * Matches a lower bound of the prompt's length. Current versions of vLLM usually report only such a
 * bound, because they stop counting once the prompt exceeds the context length minus `max_tokens`.
 */
const LOWER_BOUND = /(?:at least|upper bound for|You passed) (\d{1,9}) input tokens/gu;
/**
 * Matches any number of tokens. In a refusal that gives neither an exact length nor a lower bound,
 * such a number is assumed to be a limit that the prompt exceeds.
 */
const ANY_TOKENS = /(\d{1,9}) (?:input )?tokens/gu;
/** The text that precedes a base64-encoded image in the APIs of OpenAI and Anthropic. */
const IMAGE_PREFIXES = [';base64,', '"data":"', '"data": "'];
const BASE64 = /^[\w+/\\]{64}$/u;
/** English text has about four bytes per token, and source code about three. */
const BYTES_PER_TOKEN = 3;
const READ_BYTES = 1_024;
const IMAGE_TOKENS = 768;
/**
 * A safety margin, because the chat templates of different servers produce slightly different token
 * counts.
 */
const TEMPLATE_MARGIN = 1.05;
