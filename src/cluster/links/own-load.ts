import { MAX_SERVICE_LOADS, type ServiceLoads, serviceHash } from '../../gossip/swim/service-loads.ts';
import { serviceOf } from '../../rpc/services/reflection.ts';
import type { HostServer } from '../settings/host-server.ts';

/** What a node reads from its server to report its load. */
export type LoadedServer = Pick<HostServer, 'inFlight' | 'admission' | 'registry'>;

/**
 * Returns the calls in flight for each of the busiest services. Returns undefined for a server with
 * at most one service, because its total load has the same information.
 */
export function serviceLoadsOf({ admission, registry }: LoadedServer): ServiceLoads | undefined {
  if (registry.names.length <= 1) return undefined;
  const loadsByService = new Map<string, number>();
  for (const [method, { inFlight }] of admission.byMethod)
    if (inFlight > 0) loadsByService.set(serviceOf(method), (loadsByService.get(serviceOf(method)) ?? 0) + inFlight);
  return [...loadsByService]
    .map(([service, load]) => ({ hash: serviceHash(service), load }))
    .sort((one, other) => other.load - one.load)
    .slice(0, MAX_SERVICE_LOADS);
}
