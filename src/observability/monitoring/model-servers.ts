/**
 * A sidecar (`rpcnet expose`) is the cluster node that stands in front of a model server. Operators
 * care about the server, so these functions adjust a sidecar's statistics and label to describe the
 * server behind it.
 */

import type { NodeStatus } from '../../cluster/admin/admin-protocol.ts';
import { labelOf, serverAddressOf } from '../../cluster/admin/model-server-status.ts';
import { MODEL_SERVICE } from '../../cluster/admin/model-tags.ts';
import { isActive } from '../../gossip/swim/node-info.ts';
import { serviceOf } from '../../rpc/services/reflection.ts';
import { groupBy, type OutgoingRate, type ServedCalls, sumOf } from './call-rates.ts';

/**
 * Returns a function that corrects the failure count of a model server's sidecar. The sidecar
 * forwards its server's error response as a successful call, so only the gateways see the failure.
 * The function applies the failure share that the gateways report in `made`.
 */
export function withGatewayFailures(made: readonly OutgoingRate[]): (calls: ServedCalls) => ServedCalls {
  const callsByDestination = groupBy(
    made.filter(({ method }) => serviceOf(method) === MODEL_SERVICE),
    ({ to }) => to,
  );
  return (calls) => {
    const sentCalls = serviceOf(calls.method) === MODEL_SERVICE ? (callsByDestination.get(calls.nodeId) ?? []) : [];
    const failedPerSecond = sumOf(sentCalls, ({ callsPerSecond, failedShare }) => callsPerSecond * failedShare);
    if (failedPerSecond === 0) return calls;
    const failedShare = failedPerSecond / sumOf(sentCalls, ({ callsPerSecond }) => callsPerSecond);
    const failedCount = Math.max(calls.failed, failedShare * calls.count);
    return { ...calls, failed: failedCount, faults: failedCount };
  };
}

/**
 * Removes each failed or departed sidecar that has been replaced. A sidecar counts as replaced if
 * the same model server has another sidecar that is active or was heard from more recently.
 */
export function withoutReplacedSidecars(nodes: readonly NodeStatus[]): readonly NodeStatus[] {
  const silenceOf = ({ state, seenMsAgo = Number.MAX_VALUE }: NodeStatus): number => (isActive(state) ? -1 : seenMsAgo);
  const latestSidecars = new Map<string, NodeStatus>();
  for (const node of nodes.toSorted((a, b) => silenceOf(b) - silenceOf(a)))
    latestSidecars.set(serverAddressOf(node) ?? '', node);
  return nodes.filter((node) => {
    const address = serverAddressOf(node);
    return address === undefined || isActive(node.state) || latestSidecars.get(address) === node;
  });
}

/**
 * Returns the display label of each node, by node id. If several nodes have the same label, as the
 * sidecars of one server do, the node id is appended.
 */
export function labelsOf(nodes: readonly NodeStatus[]): ReadonlyMap<string, string> {
  return new Map(
    [...groupBy(nodes, labelOf)].flatMap(([label, same]) =>
      same.map(
        ({ nodeId }) => [nodeId, same.length === 1 || label === nodeId ? label : `${label} (${nodeId})`] as const,
      ),
    ),
  );
}
