import type { Tags } from '../../gossip/swim/node-info.ts';
import { notServingTags } from '../../pool/routing/worker.ts';
import { DEFAULT_MAX_SERVER_CALLS } from '../../rpc/server/server-options.ts';
import type { HostServer } from './host-server.ts';

/**
 * Returns the tags that a server publishes for its callers. They contain its capacities, so that
 * callers queue the calls that exceed them, and the services that are not ready.
 */
export function serverTags({ settings: { maxServerCalls }, registry, health }: HostServer): Tags {
  return {
    ...Object.fromEntries(
      [...registry.capacities].map(([service, capacity]) => [`capacity.${service}`, String(capacity)]),
    ),
    ...(maxServerCalls !== DEFAULT_MAX_SERVER_CALLS && { capacity: String(maxServerCalls) }),
    ...readinessTags(health),
  };
}

/** Returns the part of {@link serverTags} that says which services are not ready. */
export function readinessTags(health: HostServer['health']): Tags {
  return notServingTags(health.notServing);
}

/**
 * Returns the services that the tags of {@link serverTags} mark as not ready. `''` stands for the
 * whole server.
 */
export function notServingIn({ notServing }: Tags): readonly string[] {
  if (notServing === '*') return [''];
  return notServing?.split(',').filter((name) => name !== '') ?? [];
}

/**
 * Applies the difference between two results of {@link serverTags} to a node's tags. All other tags
 * stay as they are, including values that the program has set.
 */
export function withChanges(tags: Tags, before: Tags, after: Tags): Tags {
  const unchangedTags = Object.entries(tags).filter(([key]) => before[key] === after[key]);
  return Object.fromEntries([
    ...unchangedTags,
    ...Object.entries(after).filter(([key, value]) => before[key] !== value),
  ]);
}
