import { type JsonObject, toErrorBody } from '../relay/openai-error.ts';
import { MAX_PARSED_BYTES } from '../responses/json-summary.ts';
import { WholeResponse } from '../responses/response-reader.ts';
import { CompletionRequest } from './completion-request.ts';
import { CompletionStream } from './completion-stream.ts';
import { type Dialect, hasType, type ReadResponse } from './dialect.ts';

/** OpenAI's chats, completions and embeddings. Their streams can be resumed. */
export const COMPLETIONS_DIALECT: Dialect = {
  prompt: { context: ['tools'], conversation: ['messages', 'prompt'] },
  prepare: (streamed) => readCompletion(streamed && new CompletionRequest(streamed.body, streamed.value)),
  errorBody: ({ body }) => body,
  errorToJson: ({ status, body }) => toErrorBody(status, body.toString('utf8', 0, MAX_PARSED_BYTES)),
};

function readCompletion(request: CompletionRequest | undefined): ReadResponse {
  return (head, { maxBytes, skips, previous, ...rest }) =>
    request && head.status === 200 && hasType(head, 'text/event-stream')
      ? new CompletionStream(request, { ...rest, skips, maxLength: maxBytes }, previous as CompletionStream | undefined)
      : new WholeResponse(head, { maxBytes, skips, expects: request ? 'noChoices' : 'object', isCutOff });
}

/**
 * Ollama omits the finish reason only if it has given up, or has merely rendered the prompt for
 * `_debug_render_only`. Other servers may omit the finish reason of a complete answer.
 */
function isCutOff({ system_fingerprint: fingerprint, choices, _debug_info: rendered }: JsonObject): boolean {
  return fingerprint === 'fp_ollama' && !rendered && Array.isArray(choices) && choices[0]?.finish_reason === null;
}
