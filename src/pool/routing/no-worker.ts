/**
 * Builds the errors for calls that found no worker. Each message says what the call was looking
 * for, which workers exist, and what the user should check.
 */
import { withCause } from '../../base/errors/causes.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { isActive, type NodeInfo, type Tags } from '../../gossip/swim/node-info.ts';
import { type CandidatePool, isMatch } from './candidates.ts';
import { EMPTY_FILTER_DESCRIPTION, type TagFilter } from './tag-filter.ts';
import { isServing, mayHaveService, type Worker } from './worker.ts';

/** The state of the worker registry that is needed to explain why a call found no worker. */
export interface KnownWorkers {
  readonly workers: readonly Worker[];
  readonly workerFilter: TagFilter;
  /** A hint about a node that has the service but gets no calls, from {@link findElsewhere}. */
  readonly elsewhere: string | undefined;
  /** One of the call's workers to which no connection can be opened, if there is any. */
  readonly unreachable?: UnreachableWorker | undefined;
  readonly isSimulated?: boolean | undefined;
}

/** A worker to which no connection can be opened, with the error of the latest attempt. */
export interface UnreachableWorker {
  readonly worker: Worker;
  readonly error: RpcError;
}

/**
 * Returns the error for a call that could have gone to any worker of the pool, but found none
 * available.
 */
export function noWorkerError(pool: CandidatePool, known: KnownWorkers): RpcError {
  const { workers, workerFilter, elsewhere, unreachable } = known;
  const matchingWorkers = [...pool.healthy, ...pool.suspect];
  const [exampleWorker] = workers;
  const { failure, service = '' } = pool;
  const workerCountText = workers.length === 1 ? '1 worker is known' : `${workers.length} workers are known`;
  let reason = `${workerCountText}, but all ${matchingWorkers.length} that match have failed this call or were excluded by the caller`;
  if (pool.excludedLocal && matchingWorkers.length === 0)
    reason = isServing(pool.excludedLocal.tags, service)
      ? `only this node matches. ${INCLUDE_LOCAL_ADVICE}`
      : 'only this node matches, and its health is NOT_SERVING';
  else if (elsewhere && !failure)
    reason = `${workerCountText}${exampleWorker ? ', but none matches' : ''}. ${elsewhere}`;
  else if (!exampleWorker)
    reason = `0 workers are known. Check that workers are running, that they joined this cluster, and that their tags include ${workerFilter.description}`;
  else if (matchingWorkers.length === 0 && failure)
    reason = `${workerCountText}, but none matches. The filter threw for ${failure.nodeId}: ${failure.error.message}`;
  else if (matchingWorkers.length === 0)
    reason = `${workerCountText}, but none matches. Check the tags of the workers: ${exampleWorker.label} at ${exampleWorker.address} has ${formatTags(exampleWorker.tags)}`;
  else if (!matchingWorkers.some(({ tags }) => isServing(tags, service)))
    reason = `${workerCountText}, but none that matches is ready: ${NOT_READY_ADVICE}${known.isSimulated ? TEST_NETWORK_ADVICE : ''}`;
  else if (unreachable)
    reason = `${workerCountText}, but none that matches can take the call. ${unreachable.worker.label} cannot be reached: ${unreachable.error.message}`;
  const cause = failure?.error ?? unreachable?.error;
  const error = new RpcError('UNAVAILABLE', `No worker for ${describeTarget(pool)}: ${reason}`, {
    notTaken: true,
    ...(cause && { cause }),
  });
  const candidates = [...matchingWorkers, ...(pool.excludedLocal ? [pool.excludedLocal] : [])];
  const isNoneReady = candidates.length > 0 && !candidates.some(({ tags }) => isServing(tags, service));
  return withCause(error, isNoneReady ? 'no worker is ready' : 'no worker');
}

/** Returns what a call was looking for: its filter, or its service if the call has no filter. */
function describeTarget({ filter, service }: CandidatePool): string {
  if (filter.description !== EMPTY_FILTER_DESCRIPTION) return filter.description;
  return service ? `the service ${service}` : 'this call';
}

/**
 * If no worker of the pool announces the pool's service, but another node does, returns a sentence
 * that names this node and the tags that it lacks.
 */
export function findElsewhere(
  { service = '', matching, filter }: CandidatePool,
  nodes: readonly NodeInfo[],
  workerFilter: TagFilter,
): string | undefined {
  if (matching.some(({ services }) => services?.includes(service))) return undefined;
  const node = nodes.find(({ state, services }) => isActive(state) && services?.includes(service));
  if (node === undefined) return undefined;
  const problem = isMatch(workerFilter, node, () => {})
    ? `does not match the filter ${filter.description}`
    : `is no worker: add the tag ${workerFilter.description} there, or set workerFilter here`;
  return `The node ${node.nodeId} has ${service}, but ${problem}. Its tags are ${formatTags(node.tags)}`;
}

/** Returns the names of the services that these nodes announce, without duplicates. */
export function announcedServices(nodes: readonly NodeInfo[]): readonly string[] {
  return [...new Set(nodes.flatMap(({ services = [] }) => services))];
}

/**
 * Returns the error for a call whose option `nodeId` names a node that cannot take the call. The
 * message omits the node id, which the retry loop adds. `worker` is undefined if the node is not a
 * worker.
 */
export function namedWorkerError(
  pool: CandidatePool,
  { node, worker, workerFilter, unreachable }: NamedNode,
): RpcError {
  const { service = '' } = pool;
  const unavailableError = (reason: string): RpcError => new RpcError('UNAVAILABLE', reason, { notTaken: true });
  if (worker === undefined) {
    if (node === undefined)
      return unavailableError('no node has this id. Check the id, and that the node has joined this cluster');
    if (!isActive(node.state))
      return unavailableError(node.state === 'left' ? 'it has left the cluster' : 'it was declared failed');
    return unavailableError(
      `the node is no worker. Its tags must include ${workerFilter.description}, and are ${formatTags(node.tags)}`,
    );
  }
  if (!mayHaveService(worker, service)) {
    const message = `it lacks the service ${service}, and has ${worker.services?.join(', ') || 'none'}`;
    return new RpcError('UNIMPLEMENTED', message, { notTaken: true });
  }
  if (!pool.nodeIds.has(worker.nodeId))
    return unavailableError(
      `it does not match the filter ${pool.filter.description}. Its tags are ${formatTags(worker.tags)}`,
    );
  if (!isServing(worker.tags, service)) return unavailableError('it is not ready: its health is NOT_SERVING');
  return unavailableError(
    `it cannot be reached at ${worker.address}${unreachable ? `: ${unreachable.error.message}` : ''}`,
  );
}

interface NamedNode {
  readonly node: NodeInfo | undefined;
  readonly worker: Worker | undefined;
  readonly workerFilter: TagFilter;
  readonly unreachable?: UnreachableWorker | undefined;
}

function formatTags(tags: Tags): string {
  const tagPairs = Object.entries(tags).map(([key, value]) => `${key}=${value}`);
  const hiddenCount = tagPairs.splice(MAX_SHOWN_TAGS).length;
  return `${tagPairs.join(',') || 'none'}${hiddenCount > 0 ? ` and ${hiddenCount} more` : ''}`;
}

/** The hint that is added to an error when the local node could have served its own call. */
export const INCLUDE_LOCAL_ADVICE = 'A node calls itself only with workers: { includeLocal: true }';
const NOT_READY_ADVICE = 'their health is NOT_SERVING. If they are starting, raise waitForWorkerMs';
const TEST_NETWORK_ADVICE =
  ". If the service is threaded, waiting does not help, because the test network's clock does not wait for threads: register the handler without threaded(), or test it with a real server";
const MAX_SHOWN_TAGS = 8;
