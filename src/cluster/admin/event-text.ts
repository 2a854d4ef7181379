import type { ClusterEvent } from '../events/net-events.ts';
import type { NodeState, Tags } from '../swim/node-info.ts';
import { labelOf, modelServerOf, type TaggedNode } from './model-server-status.ts';

/** An event, whether it happened here or was told by another node. */
type SomeEvent = Readonly<Record<string, unknown>> & {
  readonly kind: ClusterEvent['kind'];
  readonly node?: TaggedNode & { readonly services?: readonly string[] };
  readonly nodes?: readonly { readonly state: NodeState }[];
};

/** An event in a few words: `gpu-5 suspect (phi 9.1)`. */
export function eventText(event: SomeEvent): string {
  const { kind, node, nodes, phi, reason, reachable, expected } = event;
  if (node !== undefined) {
    const services = node.services?.length ? `; services: ${node.services.join(', ')}` : '';
    const what = {
      ...NODE_EVENTS,
      nodeTagsUpdated: `tags: ${tagsText(node.tags) || 'none'}${services}`,
      nodeRestarted: `restarted at ${node.address}`,
    };
    // Without much phi, it was a probe that failed.
    const details = typeof phi === 'number' && phi >= 1 ? ` (phi ${phi.toFixed(1)})` : reason ? `: ${reason}` : '';
    return `${subjectOf(node)} ${(what as Readonly<Record<string, string>>)[kind] ?? kind}${details}`;
  }
  if (nodes !== undefined) {
    const missed = kind === 'eventsDropped' ? `${event.count} events were missed; ` : '';
    return `${missed}${nodes.length} nodes, ${nodes.filter(({ state }) => state === 'alive').length} of them alive`;
  }
  if (kind in PARTITION_EVENTS) return `${PARTITION_EVENTS[kind]}: ${reachable} of ${expected} nodes can be reached`;
  const details = Object.entries(event).filter(([name]) => name !== 'kind' && name !== 'version');
  return [kind, ...details.map(([name, value]) => `${name}=${value}`)].join(' ');
}

/** A node as the subject of an event: `gpu-5`, or `10.0.0.5:8000 with llama` for a sidecar. */
export function subjectOf(node: TaggedNode): string {
  const { address, models } = modelServerOf(node) ?? {};
  return address === undefined || !models ? labelOf(node) : `${labelOf(node)} with ${models}`;
}

export function tagsText(tags: Tags): string {
  return Object.entries(tags)
    .map(([key, value]) => `${key}=${value}`)
    .join(' ');
}

const NODE_EVENTS = {
  nodeJoined: 'joined',
  nodeLeft: 'left',
  nodeFailed: 'failed',
  nodeSuspect: 'suspect',
  nodeRecovered: 'alive again',
  nodeExpelled: 'expelled',
  nodeReaped: 'forgotten',
};

const PARTITION_EVENTS: Readonly<Record<string, string>> = {
  partitionSuspected: 'partition suspected',
  partitionDetected: 'partition',
  partitionHealed: 'partition healed',
};
