/**
 * This folder has a file for each LLM API that clients speak. To add one, write a {@link Dialect}
 * and list its paths in `routes.ts`. To make its streams resumable, return a `StreamReader` with
 * `rest()`, as `completions.ts` does.
 */
import type { OpenAiError } from '../relay/openai-error.ts';
import { headerOf, type ResponseHead } from '../relay/relay-method.ts';
import { PassedStream, type StreamFormat } from '../responses/passed-stream.ts';
import { PassedResponse, type ResponseReader, type StreamReader, WholeResponse } from '../responses/response-reader.ts';
import type { ServerAnswer, SkipsRefusal } from '../responses/server-failure.ts';
import type { ModelBody } from './model-body.ts';
import type { PromptFormat } from './prompt.ts';

/** What differs between LLM APIs. */
export interface Dialect {
  /** Absent if no request of the API leaves a prefix cache. */
  readonly prompt?: PromptFormat;
  /**
   * Called once for each request. `streamed` is its JSON body, if the client has asked for a
   * stream.
   */
  prepare(streamed: ModelBody['json']): ReadResponse;
  /** Returns one of the gateway's own errors in the shape that this API's clients parse. */
  errorBody(error: OpenAiError): object;
  /**
   * Returns a server's error response as JSON. With this, all whole responses are labelled as JSON.
   * Default: they pass unchanged.
   */
  errorToJson?(answer: ServerAnswer): string;
}

/** Returns the reader for one server's response. */
export type ReadResponse = (head: ResponseHead, options: ReadOptions) => ResponseReader;

export interface ReadOptions {
  readonly maxBytes: number;
  readonly skips: SkipsRefusal;
  /** Whether another server may continue this response. */
  readonly resumes: boolean;
  /** The reader of the server that has failed in the middle of the stream. */
  readonly previous: StreamReader | undefined;
}

/** For an API whose streams are passed on unchanged, and cannot be resumed. */
export function readPassed(format: StreamFormat): ReadResponse {
  return (head, { maxBytes, skips }) => {
    if (head.status === 200 && hasType(head, format.contentType)) return new PassedStream(format, maxBytes, skips);
    if (head.status >= 300) return new WholeResponse(head, { maxBytes, skips, expects: 'anything' });
    return hasType(head, 'application/json')
      ? new WholeResponse(head, { maxBytes, skips, expects: 'json' })
      : new PassedResponse();
  };
}

/** For a path that is no inference route. */
export const readOpaque: ReadResponse = (head, { maxBytes, skips }) =>
  head.status >= 400 ? new WholeResponse(head, { maxBytes, skips, expects: 'anything' }) : new PassedResponse();

export function hasType({ headers }: ResponseHead, type: string): boolean {
  return headerOf(headers, 'content-type')?.toLowerCase().startsWith(type) ?? false;
}
