/** Runs in the thread of a worker. */
import { batched, type ServiceRegistration } from 'rpcnet';
import { embedding } from './embedding.ts';
import { loadEncoder } from './encoder.ts';

export default async function load({ maxItems }: { maxItems: number }): Promise<ServiceRegistration> {
  const encode = await loadEncoder();
  return embedding.implement({ embed: batched({ maxItems, maxWaitMs: 5 }, encode) });
}
