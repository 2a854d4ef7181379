import { z } from 'zod';
import { defineService } from '../../../src/index.ts';

export const callers = defineService('Callers', { who: { output: z.unknown() }, job: { output: z.unknown() } });

export default callers.implement({
  /** Returns the tenant and user of the call, and those that an inner call would inherit. */
  who(context) {
    const { tenant, user } = context.callOptions();
    return [context.tenant, context.user, tenant, user];
  },
  /** Returns the id of the call's job, and whether the metadata that it could pass on has the id's key. */
  job: (context) => [context.jobId ?? null, 'rpcnet-job' in context.metadata],
});
