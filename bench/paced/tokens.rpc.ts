import type { Service, Stream } from '../../src/index.ts';

export interface TokensService extends Service {
  /**
   * Streams a token after each pause, without end.
   * @safe
   */
  complete(pauseMs: number): Stream<string>;
}
