import { DEFAULT_MAX_SERVER_CALLS } from '../rpc/server/server-options.ts';
import type { HostServer } from './host-server.ts';
import { notServingTags } from './pool/routing/worker.ts';
import type { Tags } from './swim/node-info.ts';

/**
 * What a server tells its callers through tags: its capacities, so that they hold back what is
 * above them, and what is not ready.
 */
export function serverTags({ settings: { maxServerCalls }, capacities, health }: HostServer): Tags {
  return {
    ...Object.fromEntries([...capacities].map(([service, capacity]) => [`capacity.${service}`, String(capacity)])),
    ...(maxServerCalls !== DEFAULT_MAX_SERVER_CALLS && { capacity: String(maxServerCalls) }),
    ...notServingTags(health.notServing),
  };
}

/**
 * Returns the tags of a node with the changes between two results of {@link serverTags}. Those that
 * the program has set stay otherwise.
 */
export function withChanges(tags: Tags, before: Tags, after: Tags): Tags {
  const kept = Object.entries(tags).filter(([key]) => before[key] === after[key]);
  return Object.fromEntries([...kept, ...Object.entries(after).filter(([key, value]) => before[key] !== value)]);
}
