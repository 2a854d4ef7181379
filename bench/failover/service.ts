import { z } from 'zod';
import { defineService, stream } from '../../src/index.ts';

/** What the workers of `npm run bench -- failover` serve. */
export const failoverService = defineService('FailoverService', {
  /** Takes so many milliseconds. */
  work: { input: z.number() },
  /** Counts from this number on, a hundred times a second. */
  count: { input: z.number(), output: stream(z.object({ number: z.number(), nodeId: z.string() })) },
});
