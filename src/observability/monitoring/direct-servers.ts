// A gateway can call a model server directly, without a sidecar. Such a "direct server" is not a
// cluster node and sends no reports. The gateway's live page shows it as a node anyway, using the
// gateway's own counters.
import type { CallReport, NodeStatus } from '../../cluster/admin/admin-protocol.ts';
import { methodReport, serviceReport } from '../../cluster/admin/admin-report.ts';
import type { ClusterMembership } from '../../cluster/cluster-membership.ts';
import type { OverviewSource } from './live-overview.ts';

/**
 * Returns a data source for the live page that lists the cluster's nodes and the direct servers.
 */
export function withDirectServers(cluster: ClusterMembership): OverviewSource {
  const { inspector, server, callsMade, runtime } = cluster;
  const { directServers } = server.serviceMeters;
  return {
    async status() {
      const status = await inspector.status();
      const directNodes = [...directServers].map(
        ([nodeId, { tags }]): NodeStatus => ({
          nodeId,
          state: 'alive',
          address: nodeId,
          gossipAddress: '',
          tags,
          load: 0,
        }),
      );
      return { ...status, nodes: [...status.nodes, ...directNodes] };
    },
    async report(nodeId): Promise<CallReport> {
      const slots = directServers.get(nodeId)?.slots();
      if (slots === undefined) return inspector.report(nodeId);
      const calls = callsMade.entries().filter(({ destination }) => destination === nodeId);
      return {
        nodeId,
        atMs: runtime.clock.now(),
        methods: calls.map((entry) => methodReport(entry, slots[0]?.used ?? 0)),
        made: [],
        services: slots.map(({ name, ...own }) => serviceReport({ name, slots: own, meter: undefined })),
        process: EMPTY_PROCESS_REPORT,
      };
    },
  };
}

/**
 * A placeholder for a direct server's unknown process. The live page hides a process with pid 0.
 */
const EMPTY_PROCESS_REPORT = { pid: 0, uptimeMs: 0, busyMs: 0, memoryBytes: 0, connections: 0, nodeVersion: '' };
