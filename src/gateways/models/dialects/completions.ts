import { type JsonObject, toErrorBody } from '../relay/openai-error.ts';
import { MAX_PARSED_BYTES } from '../responses/json-summary.ts';
import { WholeResponse } from '../responses/response-reader.ts';
import { CompletionRequest } from './completion-request.ts';
import { CompletionStream } from './completion-stream.ts';
import { type Dialect, hasType, type ReadResponse } from './dialect.ts';
import { isRenderedPrompt } from './ollama.ts';

/** OpenAI's chats, completions and embeddings. Their streams can be resumed. */
export const COMPLETIONS_DIALECT: Dialect = {
  prompt: { context: ['tools'], conversation: ['messages', 'prompt'] },
  prepare: (streamed) => readCompletion(streamed && new CompletionRequest(streamed.body, streamed.value)),
  errorBody: ({ body }) => body,
  errorToJson: ({ status, body }) => toErrorBody(status, body.toString('utf8', 0, MAX_PARSED_BYTES)),
};

function readCompletion(request: CompletionRequest | undefined): ReadResponse {
  return (head, { maxBytes, previous, ...options }) =>
    request && head.status === 200 && hasType(head, 'text/event-stream')
      ? new CompletionStream(request, { ...options, maxLength: maxBytes }, previous as CompletionStream | undefined)
      : new WholeResponse(head, {
          maxBytes,
          skips: options.skips,
          expects: request ? 'noChoices' : 'object',
          isCutOff,
        });
}

/**
 * Ollama gives up when a token keeps repeating, and sends the text so far without a finish reason.
 * Other servers may omit the finish reason of a complete answer, so the rule applies only to Ollama.
 */
function isCutOff(response: JsonObject): boolean {
  const { system_fingerprint: fingerprint, choices } = response;
  const isUnfinished = Array.isArray(choices) && choices[0]?.finish_reason === null;
  return fingerprint === 'fp_ollama' && isUnfinished && !isRenderedPrompt(response);
}
