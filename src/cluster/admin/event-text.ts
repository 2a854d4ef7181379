import type { NodeState, Tags } from '../../gossip/swim/node-info.ts';
import type { ClusterEvent } from '../events/net-events.ts';
import { labelOf, modelServerOf, type TaggedNode } from './model-server-status.ts';

/** A membership event, either from the local node or received as JSON from another node. */
type LooseClusterEvent = Readonly<Record<string, unknown>> & {
  readonly kind: ClusterEvent['kind'];
  readonly node?: TaggedNode & { readonly services?: readonly string[] };
  readonly nodes?: readonly { readonly state: NodeState }[];
};

/** Describes an event in a few words, for example `gpu-5 suspect (phi 9.1)`. */
export function eventText(event: LooseClusterEvent): string {
  const { kind, node, nodes, phi, reason, reachable, expected } = event;
  if (node !== undefined) {
    const servicesText = node.services?.length ? `; services: ${node.services.join(', ')}` : '';
    const changeText = {
      ...NODE_EVENT_TEXTS,
      nodeTagsUpdated: `tags: ${tagsText(node.tags) || 'none'}${servicesText}`,
      nodeRestarted: `restarted at ${node.address}`,
    };
    // Show phi only if it is at least 1. With a lower value, the suspicion came from a failed probe
    // and not from missing heartbeats.
    const details = typeof phi === 'number' && phi >= 1 ? ` (phi ${phi.toFixed(1)})` : reason ? `: ${reason}` : '';
    return `${subjectOf(node)} ${(changeText as Readonly<Record<string, string>>)[kind] ?? kind}${details}`;
  }
  if (nodes !== undefined) {
    const missedEventsText = kind === 'eventsDropped' ? `${event.count} events were missed; ` : '';
    return `${missedEventsText}${nodes.length} nodes, ${nodes.filter(({ state }) => state === 'alive').length} of them alive`;
  }
  if (kind in PARTITION_EVENT_TEXTS)
    return `${PARTITION_EVENT_TEXTS[kind]}: ${reachable} of ${expected} nodes can be reached`;
  const details = Object.entries(event).filter(([name]) => name !== 'kind' && name !== 'version');
  return [kind, ...details.map(([name, value]) => `${name}=${value}`)].join(' ');
}

/**
 * Names a node in the text of an event: `gpu-5`, or `10.0.0.5:8000 with llama` for the sidecar of a
 * model server.
 */
export function subjectOf(node: TaggedNode): string {
  const { address, models } = modelServerOf(node) ?? {};
  return address === undefined || !models ? labelOf(node) : `${labelOf(node)} with ${models}`;
}

export function tagsText(tags: Tags): string {
  return Object.entries(tags)
    .map(([key, value]) => `${key}=${value}`)
    .join(' ');
}

const NODE_EVENT_TEXTS = {
  nodeJoined: 'joined',
  nodeLeft: 'left',
  nodeFailed: 'failed',
  nodeSuspect: 'suspect',
  nodeRecovered: 'alive again',
  nodeExpelled: 'expelled',
  nodeReaped: 'forgotten',
};

const PARTITION_EVENT_TEXTS: Readonly<Record<string, string>> = {
  partitionSuspected: 'partition suspected',
  partitionDetected: 'partition',
  partitionHealed: 'partition healed',
};
