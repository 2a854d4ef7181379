// The length of a refused prompt in tokens. A gateway has no tokenizer, so it goes by the refusal, or else by the bytes.
import { JsonBody } from '../dialects/json-body.ts';
import { closingQuote } from '../responses/json-outline.ts';
import type { ServerAnswer } from '../responses/server-failure.ts';

/** The context that a request with a JSON body needs, given the answers with which servers have refused it. */
export function contextNeeded(request: { readonly target: string; readonly body: Buffer }, refusals: readonly ServerAnswer[]): number {
  const said = refusals.map(({ body }) => body.toString('latin1', 0, READ_BYTES)).join();
  const largest = (pattern: RegExp): number => [...said.matchAll(pattern)].reduce((most, [, n]) => Math.max(most, Number(n)), 0);
  const { target, body } = request;
  // Each input of a batch has a context of its own, and a refusal names only one of them.
  const inputs = /^\/\w+\/embed/u.test(target) ? new JsonBody(body).items('input') : [];
  const counted = largest(PROMPT_TOKENS);
  if (counted > 0 && inputs.length <= 1) return counted * TEMPLATE_MARGIN;
  const hasTexts = inputs.length > 0 && inputs.every((input) => input.includes('"'));
  return Math.max(counted, largest(ANY_TOKENS), ...(hasTexts ? inputs : [body]).map(estimate)) * TEMPLATE_MARGIN;
}

function estimate(json: Buffer): number {
  let tokens = json.length / BYTES_PER_TOKEN;
  for (const opening of MEDIA_OPENINGS)
    for (let at = json.indexOf(opening); at >= 0; ) {
      const start = at + opening.length;
      const end = closingQuote(json, start);
      if (BASE64.test(json.toString('latin1', start, start + 64))) tokens += IMAGE_TOKENS - (end - start) / BYTES_PER_TOKEN;
      at = json.indexOf(opening, end);
    }
  return tokens;
}

/** How llama.cpp, SGLang and vLLM give the exact length. */
const PROMPT_TOKENS = /(?:"n_prompt_tokens": ?|input \(|request has |you requested (?=\d+ tokens))(\d{1,9})/gu;
/** A limit that the prompt exceeds, or a lower bound of its length. */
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
