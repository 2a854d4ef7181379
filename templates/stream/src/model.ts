import { setTimeout as sleep } from 'node:timers/promises';
import type { InferenceHandler } from './generated/inference/index.ts';

/** Implements the service, and stands in for a language model. */
export function model(worker: string): InferenceHandler {
  return {
    async *complete(prompt, answered = '', { signal }) {
      // A real model gets prompt + answered, and generates the rest.
      // In production, a node that stops gives its calls 10 s. For longer answers, raise graceMs.
      const answer = `You said: ${prompt}. A model would think. This one counts: 1 2 3`;
      for (const text of answer.slice(answered.length).match(/\s*\S+/g) ?? []) {
        // The signal aborts when the caller cancels the call.
        await sleep(500, undefined, { signal });
        yield { text, worker };
      }
    },
  };
}
