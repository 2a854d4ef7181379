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
  const refusalText = refusals.map(({ body }) => body.toString('latin1', 0, REFUSAL_SCAN_BYTES)).join();
  const numbersMatching = (pattern: RegExp): number[] =>
    [...refusalText.matchAll(pattern)].map(([, digits]) => Number(digits));
  const { target, body } = request;
  // In a batch of embeddings, each input must fit the context separately, and a refusal gives the
  // length of only one input.
  const embeddingInputs = /^\/\w+\/embed/u.test(target) ? new JsonBody(body).items('input') : [];
  const exactTokens = Math.max(0, ...numbersMatching(PROMPT_TOKENS_PATTERN));
  if (exactTokens > 0 && embeddingInputs.length <= 1) return exactTokens * TEMPLATE_MARGIN;
  const hasTexts = embeddingInputs.length > 0 && embeddingInputs.every((input) => input.includes('"'));
  const lowerBounds = numbersMatching(MIN_TOKENS_PATTERN);
  // If a refusal gives a lower bound, its other numbers are ignored. They include `max_tokens`,
  // which is not part of the prompt.
  const mentionedTokens = lowerBounds.length > 0 ? lowerBounds : numbersMatching(ANY_TOKENS_PATTERN);
  return (
    Math.max(exactTokens, ...mentionedTokens, ...(hasTexts ? embeddingInputs : [body]).map(estimateTokens)) *
    TEMPLATE_MARGIN
  );
}

function estimateTokens(json: Buffer): number {
  let tokens = json.length / BYTES_PER_TOKEN;
  for (const prefix of IMAGE_PREFIXES)
    for (let prefixOffset = json.indexOf(prefix); prefixOffset >= 0; ) {
      const imageStart = prefixOffset + prefix.length;
      const imageEnd = closingQuote(json, imageStart);
      if (BASE64_PATTERN.test(json.toString('latin1', imageStart, imageStart + 64)))
        tokens += TOKENS_PER_IMAGE - (imageEnd - imageStart) / BYTES_PER_TOKEN;
      prefixOffset = json.indexOf(prefix, imageEnd);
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
  // at the limit and say "at least", which only `MIN_TOKENS_PATTERN` matches.
  /request has |prompt \(length |prompt contains (?=\d+ input tokens)/u,
];
const PROMPT_TOKENS_PATTERN = new RegExp(
  `(?:${BEFORE_PROMPT_TOKENS.map(({ source }) => source).join('|')})(\\d{1,9})`,
  'gu',
);
/**
 * Matches a lower bound of the prompt's length. Current versions of vLLM usually report only such a
 * bound, because they stop counting once the prompt exceeds the context length minus `max_tokens`.
 */
const MIN_TOKENS_PATTERN = /(?:at least|upper bound for|You passed) (\d{1,9}) input tokens/gu;
/**
 * Matches any number of tokens. In a refusal that gives neither an exact length nor a lower bound,
 * such a number is assumed to be a limit that the prompt exceeds.
 */
const ANY_TOKENS_PATTERN = /(\d{1,9}) (?:input )?tokens/gu;
/** The text that precedes a base64-encoded image in the APIs of OpenAI and Anthropic. */
const IMAGE_PREFIXES = [';base64,', '"data":"', '"data": "'];
const BASE64_PATTERN = /^[\w+/\\]{64}$/u;
/** English text has about four bytes per token, and source code about three. */
const BYTES_PER_TOKEN = 3;
const REFUSAL_SCAN_BYTES = 1_024;
const TOKENS_PER_IMAGE = 768;
/**
 * A safety margin, because the chat templates of different servers produce slightly different token
 * counts.
 */
const TEMPLATE_MARGIN = 1.05;
