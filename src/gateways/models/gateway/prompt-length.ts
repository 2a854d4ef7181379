// The length of a refused prompt in tokens. A gateway has no tokenizer, so it goes by the refusal,
// or else by the bytes.
import { JsonBody } from '../dialects/json-body.ts';
import { closingQuote } from '../responses/json-outline.ts';
import type { ServerAnswer } from '../responses/server-failure.ts';

/**
 * The context that a request with a JSON body needs, given the answers with which servers have
 * refused it.
 */
export function contextNeeded(
  request: { readonly target: string; readonly body: Buffer },
  refusals: readonly ServerAnswer[],
): number {
  const said = refusals.map(({ body }) => body.toString('latin1', 0, READ_BYTES)).join();
  const numbers = (pattern: RegExp): number[] => [...said.matchAll(pattern)].map(([, digits]) => Number(digits));
  const { target, body } = request;
  // Each input of a batch has a context of its own, and a refusal names only one of them.
  const inputs = /^\/\w+\/embed/u.test(target) ? new JsonBody(body).items('input') : [];
  const counted = Math.max(0, ...numbers(PROMPT_TOKENS));
  if (counted > 0 && inputs.length <= 1) return counted * TEMPLATE_MARGIN;
  const hasTexts = inputs.length > 0 && inputs.every((input) => input.includes('"'));
  const lowerBounds = numbers(LOWER_BOUND);
  // The other numbers beside a lower bound include `max_tokens`, which is not part of the prompt.
  const named = lowerBounds.length > 0 ? lowerBounds : numbers(ANY_TOKENS);
  return Math.max(counted, ...named, ...(hasTexts ? inputs : [body]).map(estimate)) * TEMPLATE_MARGIN;
}

function estimate(json: Buffer): number {
  let tokens = json.length / BYTES_PER_TOKEN;
  for (const opening of MEDIA_OPENINGS)
    for (let at = json.indexOf(opening); at >= 0; ) {
      const start = at + opening.length;
      const end = closingQuote(json, start);
      if (BASE64.test(json.toString('latin1', start, start + 64)))
        tokens += IMAGE_TOKENS - (end - start) / BYTES_PER_TOKEN;
      at = json.indexOf(opening, end);
    }
  return tokens;
}

/**
 * What precedes the exact length of the prompt in a refusal. When `max_tokens` is too large, SGLang
 * and early versions of vLLM first name the sum of both, which must not match.
 */
const BEFORE_PROMPT_TOKENS = [
  // llama.cpp, and SGLang for a prompt that is too long by itself
  /"n_prompt_tokens": ?|input \(|Input length \(/u,
  // SGLang
  /tokens: (?=\d+ tokens from the input messages)/u,
  // Early versions of vLLM
  /you requested (?=\d+ tokens(?! \())|tokens \((?=\d+ in the messages, \d+ in the completion)/u,
  // Later versions of vLLM, if they have counted the whole prompt
  /request has |prompt \(length |prompt contains (?=\d+ input tokens)/u,
];
const PROMPT_TOKENS = new RegExp(`(?:${BEFORE_PROMPT_TOKENS.map(({ source }) => source).join('|')})(\\d{1,9})`, 'gu');
/**
 * Current versions of vLLM stop counting once the prompt exceeds the context less `max_tokens`, so
 * they usually give only a lower bound of its length.
 */
const LOWER_BOUND = /(?:at least|upper bound for|You passed) (\d{1,9}) input tokens/gu;
/** In any other refusal, a number of tokens is taken for a limit that the prompt exceeds. */
const ANY_TOKENS = /(\d{1,9}) (?:input )?tokens/gu;
/** What comes before an image in the APIs of OpenAI and Anthropic. */
const MEDIA_OPENINGS = [';base64,', '"data":"', '"data": "'];
const BASE64 = /^[\w+/\\]{64}$/u;
/** English has about four, and code about three. */
const BYTES_PER_TOKEN = 3;
const READ_BYTES = 1_024;
const IMAGE_TOKENS = 768;
/** The chat templates of two programs differ a little. */
const TEMPLATE_MARGIN = 1.05;
