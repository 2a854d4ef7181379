import type { Service, Stream } from 'rpcnet';

export interface Token {
  text: string;
  worker: string;
}

export interface InferenceService extends Service {
  /** Streams the answer to a prompt, after the text that was `answered` already. @safe @maxLength prompt 4000 */
  complete(prompt: string, answered?: string): Stream<Token>;
}
