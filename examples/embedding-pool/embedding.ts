import { defineService } from 'rpcnet';
import { z } from 'zod';

/** The method is idempotent, so the calls of a worker that dies go to another one. */
export const embedding = defineService('Embedding', {
  embed: { input: z.string().max(10_000), output: z.array(z.number()), idempotent: true },
});
