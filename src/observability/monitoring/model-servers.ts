/**
 * Where the figures of a sidecar differ from those of its model server, operators get those of the
 * server.
 */

import type { NodeStatus } from '../../cluster/admin/admin-protocol.ts';
import { labelOf, serverAddressOf } from '../../cluster/admin/model-server-status.ts';
import { MODEL_SERVICE } from '../../cluster/admin/model-tags.ts';
import { isActive } from '../../cluster/swim/node-info.ts';
import { serviceOf } from '../../rpc/reflection.ts';
import { groupBy, type MadeRate, type ServedCalls, sumOf } from './call-rates.ts';

/**
 * A sidecar passes on its server's failure as a successful call, so the failures of a model server
 * are those that its gateways count.
 */
export function withGatewayFailures(made: readonly MadeRate[]): (calls: ServedCalls) => ServedCalls {
  const callsTo = groupBy(
    made.filter(({ method }) => serviceOf(method) === MODEL_SERVICE),
    ({ to }) => to,
  );
  return (calls) => {
    const sent = serviceOf(calls.method) === MODEL_SERVICE ? (callsTo.get(calls.nodeId) ?? []) : [];
    const failedPerSecond = sumOf(sent, ({ callsPerSecond, failedShare }) => callsPerSecond * failedShare);
    if (failedPerSecond === 0) return calls;
    const failedShare = failedPerSecond / sumOf(sent, ({ callsPerSecond }) => callsPerSecond);
    const failed = Math.max(calls.failed, failedShare * calls.count);
    return { ...calls, failed, faults: failed };
  };
}

/**
 * Leaves out a sidecar that failed or left if its server has an active sidecar, or one that was
 * heard from later.
 */
export function withoutReplacedSidecars(nodes: readonly NodeStatus[]): readonly NodeStatus[] {
  const silenceOf = ({ state, seenMsAgo = Number.MAX_VALUE }: NodeStatus): number => (isActive(state) ? -1 : seenMsAgo);
  const latest = new Map<string, NodeStatus>();
  for (const node of nodes.toSorted((a, b) => silenceOf(b) - silenceOf(a)))
    latest.set(serverAddressOf(node) ?? '', node);
  return nodes.filter((node) => {
    const address = serverAddressOf(node);
    return address === undefined || isActive(node.state) || latest.get(address) === node;
  });
}

/**
 * The label of each node, by node id. Sidecars of the same server are told apart by their node ids.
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
