import { hashText } from '../../../base/util/hash-text.ts';
import type { NodeInfo, Tags } from '../../swim/node-info.ts';
import { hasSameServices } from '../../swim/services.ts';
import { hasSameTags } from '../../swim/tags.ts';
import type { Candidate } from './strategies.ts';

/** A node that takes calls. */
export interface Worker extends Candidate {
  /** Identifies one process: after a restart, the same node id has a higher epoch. */
  readonly epoch: number;
  /** A name for people: the tag `label`, or the node id. */
  readonly label: string;
  /** `host:port` of its RPC server. */
  readonly address: string;
  /**
   * The services that it has registered. Absent if it does not say. A worker without a list, or
   * with an empty one, is tried for any service.
   */
  readonly services?: readonly string[];
  /**
   * `suspect` if it failed a probe and has not answered yet: it gets calls only when no healthy
   * worker matches.
   */
  readonly health: 'healthy' | 'suspect';
  /**
   * Reports how a call to it went that was not made by a `ClusterClient`: with its error, or
   * without one if it was answered. A worker that mostly fails is avoided for a while, by
   * `selectWorker` and by the clients of the same registry.
   */
  readonly report: (error?: unknown) => void;
}

/** What changed in the set of workers. */
export type WorkerEvent =
  | { readonly kind: 'workerJoined'; readonly worker: Worker }
  /**
   * The worker shut down (`left`), lost the tags of a worker (`retagged`), or the cluster no longer
   * knows it (`forgotten`).
   */
  | { readonly kind: 'workerLeft'; readonly worker: Worker; readonly reason: 'left' | 'retagged' | 'forgotten' }
  /** The cluster declared the worker failed. */
  | { readonly kind: 'workerFailed'; readonly worker: Worker }
  /**
   * The worker's health, tags, services or address changed, or it restarted. Changes of the load
   * have no event.
   */
  | { readonly kind: 'workerUpdated'; readonly worker: Worker; readonly previous: Worker };

/** A worker whose load is kept up to date. */
export type LiveWorker = Worker & { callsInFlight: number; cost: number };

export function createWorker(
  node: Pick<NodeInfo, 'nodeId' | 'epoch' | 'address' | 'tags' | 'services' | 'state'>,
  report: Worker['report'],
): LiveWorker {
  const { nodeId, epoch, address, tags, services } = node;
  return {
    nodeId,
    epoch,
    label: tags.label || nodeId,
    address,
    tags,
    ...(services && { services }),
    health: healthOf(node),
    report,
    capacity: capacityOf(tags, 'capacity'),
    callsInFlight: 0,
    cost: 0,
    idHash: hashText(nodeId),
  };
}

/** Returns a copy of the worker as it is now, for programs. */
export function toSnapshot(live: LiveWorker): Worker {
  // Not in the parameter, whose declaration would then name a member that the published types lack.
  const { idHash: _, ...worker } = live;
  return worker;
}

/** How many calls a worker takes at once, from its tag; Infinity when it did not say. */
export function capacityOf(tags: Tags, tag: string): number {
  const capacity = Number(tags[tag] ?? Number.POSITIVE_INFINITY);
  return capacity > 0 ? capacity : Number.POSITIVE_INFINITY;
}

/**
 * The tag with which a worker says what is not ready. The empty name among `services` is the whole
 * server.
 */
export function notServingTags(services: readonly string[]): Tags {
  return services.length === 0 ? {} : { notServing: services.includes('') ? '*' : services.toSorted().join() };
}

/**
 * False if the worker has only other services. A worker without any is tried, because a program may
 * register its first service after it has joined. Nodes do not announce the library's own services,
 * such as `rpcnet.health`.
 */
export function mayHaveService({ services }: Pick<Worker, 'services'>, service: string): boolean {
  return (
    services === undefined || services.length === 0 || services.includes(service) || `${service}.`.startsWith('rpcnet.')
  );
}

/** Whether a worker is ready for a service; for the empty name, whether its server is. */
export function isServing({ notServing }: Tags, service: string): boolean {
  return notServing === undefined || (notServing !== '*' && !notServing.split(',').includes(service));
}

/** Whether the worker for `node` would be the same, apart from its load. */
export function isSameWorker(worker: Worker, node: NodeInfo): boolean {
  return (
    worker.epoch === node.epoch &&
    worker.health === healthOf(node) &&
    worker.address === node.address &&
    hasSameTags(worker.tags, node.tags) &&
    hasSameServices(worker, node)
  );
}

function healthOf(node: Pick<NodeInfo, 'state' | 'tags'>): Worker['health'] {
  return node.state === 'alive' && node.tags[NOT_RESPONDING_TAG] === undefined ? 'healthy' : 'suspect';
}

/** The tag of a sidecar whose server is silent. Such a worker counts as suspect. */
export const NOT_RESPONDING_TAG = 'notResponding';
