import type { Service, Stream, uint32 } from 'rpcnet';

export interface Token {
  text: string;
  worker: string;
}

export interface InferenceService extends Service {
  /** Streams the answer to a prompt, without the first `skip` tokens. @safe @maxLength prompt 4000 */
  complete(prompt: string, skip?: uint32): Stream<Token>;
}
