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
  return (head, { maxBytes, skips, resumes, mayNotContinue, previous }) =>
    request && head.status === 200 && hasType(head, 'text/event-stream')
      ? new CompletionStream(
          request,
          { resumes, mayNotContinue, skips, maxLength: maxBytes },
          previous as CompletionStream | undefined,
        )
      : new WholeResponse(head, { maxBytes, skips, expects: request ? 'noChoices' : 'object', isCutOff });
}

/** Other servers may leave out the finish reason of a whole answer, but Ollama never does. */
function isCutOff({ system_fingerprint: fingerprint, choices }: JsonObject): boolean {
  return fingerprint === 'fp_ollama' && Array.isArray(choices) && choices[0]?.finish_reason === null;
}
