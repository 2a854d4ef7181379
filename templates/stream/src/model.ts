import { setTimeout as sleep } from 'node:timers/promises';
import type { InferenceHandler } from './generated/inference/index.ts';

/** What a worker does: stands in for a language model. */
export function model(worker: string): InferenceHandler {
  return {
    async *complete(prompt, answered = '', { signal }) {
      // A real model gets prompt + answered, and generates the rest.
      // A node that stops gives its calls 10 s. For longer answers, raise graceMs.
      const answer = `You said: ${prompt}. A model would think. This one counts: 1 2 3`;
      for (const text of answer.slice(answered.length).match(/\s*\S+/g) ?? []) {
        // Ends when nobody waits for the answer any more.
        await sleep(500, undefined, { signal });
        yield { text, worker };
      }
    },
  };
}
