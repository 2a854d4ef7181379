import { setTimeout as sleep } from 'node:timers/promises';
import { RpcError } from 'rpcnet';
import type { InferenceEvent, PromptRequest } from './generated/inference/index.ts';

export interface Generation {
  readonly label: string;
  /** Changes while the stream runs. */
  readonly state: { readonly isFailed: boolean };
  readonly tokenIntervalMs: number;
  /** Aborts when the client is gone. */
  readonly signal: AbortSignal;
  /** Aborts when the worker shuts down. */
  readonly closing: AbortSignal;
}

/**
 * Answers prompts with numbered tokens, one at a time. A real worker would run a model here.
 * @throws RpcError `UNAVAILABLE` when the worker fails or shuts down. The client then continues at
 * another worker.
 */
export async function* generateTokens(
  prompts: AsyncIterable<PromptRequest>,
  generation: Generation,
): AsyncGenerator<InferenceEvent> {
  const { label, state, tokenIntervalMs, signal, closing } = generation;
  yield { kind: 'connected', workerLabel: label };
  for await (const { prompt, firstSequence, tokenCount } of prompts) {
    if (tokenCount < 1)
      return yield { kind: 'error', message: `Expected tokenCount to be at least 1, got ${tokenCount}` };
    for (let sequence = firstSequence; sequence < firstSequence + tokenCount; sequence++) {
      await sleep(tokenIntervalMs, undefined, { signal });
      if (state.isFailed) throw new RpcError('UNAVAILABLE', `${label} simulates a failure`);
      // A handler that returned here would make its stream look complete. The metadata lets the
      // client tell a shutdown from a failure.
      if (closing.aborted)
        throw new RpcError('UNAVAILABLE', `${label} shuts down`, { metadata: { reason: 'shutdown' } });
      yield { kind: 'token', text: `token-${sequence}`, sequence };
    }
    yield { kind: 'done', prompt };
  }
}
