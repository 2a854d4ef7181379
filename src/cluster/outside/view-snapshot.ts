import { findOrAdd } from '../../base/util/lists.ts';
import type { NodeInfo } from '../../gossip/swim/node-info.ts';
import { hasSameServices, withServices } from '../../gossip/swim/services.ts';
import { hasSameTags } from '../../gossip/swim/tags.ts';
import type { ViewedNode, ViewPart, ViewStatus } from './view-protocol.ts';

/**
 * A node's member list at one moment. The update from an earlier snapshot is encoded only once, and
 * shared by all callers that have that earlier snapshot. This class does no I/O.
 */
export class ViewSnapshot {
  readonly atMs: number;
  readonly #status: ViewStatus;
  readonly #recentlyLeftIds: ReadonlySet<string>;
  readonly #nodes = new Map<string, NodeInfo>();
  readonly #encodedUpdates = new WeakMap<object, readonly Uint8Array[]>();

  /**
   * Reuses the objects of unchanged nodes from `previous` to save memory, because each idle caller
   * keeps a snapshot alive.
   */
  constructor(view: NodeView, previous?: ViewSnapshot) {
    this.atMs = view.atMs;
    this.#status = view.status;
    this.#recentlyLeftIds = view.recentlyLeft ?? new Set();
    for (const node of view.nodes) {
      const previousNode = previous ? previous.#nodes.get(node.nodeId) : undefined;
      this.#nodes.set(
        node.nodeId,
        previousNode && previousNode.loadAtMs === node.loadAtMs && isSameNode(previousNode, node) ? previousNode : node,
      );
    }
  }

  /**
   * Returns the messages that update a caller from the snapshot `sent` to this snapshot, or the
   * whole list if `sent` is undefined. There is always at least one message.
   */
  updateFrom(sent: ViewSnapshot | undefined): readonly Uint8Array[] {
    return findOrAdd(this.#encodedUpdates, sent ?? NO_SNAPSHOT_KEY, () => splitIntoMessages(this.#changesFrom(sent)));
  }

  #changesFrom(sent: ViewSnapshot | undefined): ViewPart {
    const sentNodes = sent ? sent.#nodes : new Map<string, NodeInfo>();
    const changedNodes = sent
      ? [...this.#nodes.values()].filter((node) => node !== sentNodes.get(node.nodeId))
      : this.#initialNodes();
    const hasNewLoad = ({ nodeId, loadAtMs }: NodeInfo): boolean =>
      loadAtMs !== undefined && loadAtMs !== sentNodes.get(nodeId)?.loadAtMs && this.atMs - loadAtMs <= MAX_LOAD_AGE_MS;
    return {
      status: sent && JSON.stringify(sent.#status) === JSON.stringify(this.#status) ? undefined : this.#status,
      nodes: changedNodes.filter((node) => !isSameNode(sentNodes.get(node.nodeId), node)).map(toViewedNode),
      forgotten: [...sentNodes.keys()].filter((nodeId) => !this.#nodes.has(nodeId)),
      loads: changedNodes.filter(hasNewLoad).map(({ nodeId, load, serviceLoads }) => ({ nodeId, load, serviceLoads })),
      hasMore: false,
    };
  }

  /**
   * Returns the nodes for a caller's first update. Nodes that left a while ago are omitted. Nodes
   * that have just left are included, because the caller may still have calls running on them. That
   * happens if the caller has only just switched to this node as the source of its member list.
   */
  #initialNodes(): readonly NodeInfo[] {
    const allNodes = [...this.#nodes.values()];
    const listedNodes = allNodes.filter(({ nodeId, state }) => state !== 'left' || this.#recentlyLeftIds.has(nodeId));
    // Callers do not trust a list with a single node, because that node may have just restarted. So
    // add one departed node, if there is any.
    return listedNodes.length > 1
      ? listedNodes
      : [...listedNodes, ...allNodes.filter((node) => !listedNodes.includes(node)).slice(-1)];
  }
}

interface NodeView {
  readonly status: ViewStatus;
  readonly nodes: readonly NodeInfo[];
  /** The ids of the departed nodes that are still listed for a new caller. */
  readonly recentlyLeft?: ReadonlySet<string>;
  readonly atMs: number;
}

/** Encodes an update as messages of about {@link TARGET_PART_LENGTH} characters. */
function splitIntoMessages(update: ViewPart): readonly Uint8Array[] {
  const messages: Uint8Array[] = [];
  let partLists: Record<'nodes' | 'forgotten' | 'loads', unknown[]> = { nodes: [], forgotten: [], loads: [] };
  let partLength = 0;
  for (const name of ['nodes', 'forgotten', 'loads'] as const)
    for (const item of update[name]) {
      partLists[name].push(item);
      partLength += JSON.stringify(item).length;
      if (partLength < TARGET_PART_LENGTH) continue;
      messages.push(Buffer.from(JSON.stringify({ ...partLists, hasMore: true })));
      partLists = { nodes: [], forgotten: [], loads: [] };
      partLength = 0;
    }
  return [...messages, Buffer.from(JSON.stringify({ ...update, ...partLists }))];
}

function isSameNode(a: NodeInfo | undefined, b: NodeInfo): boolean {
  return (
    a?.epoch === b.epoch &&
    a.incarnation === b.incarnation &&
    a.state === b.state &&
    a.address === b.address &&
    a.hasCurrentTags === b.hasCurrentTags &&
    hasSameTags(a.tags, b.tags) &&
    hasSameServices(a, b)
  );
}

function toViewedNode({
  nodeId,
  epoch,
  incarnation,
  state,
  address,
  tags,
  services,
  hasCurrentTags,
}: NodeInfo): ViewedNode {
  return { nodeId, epoch, incarnation, state, address, tags: withServices(tags, services), hasCurrentTags };
}

const NO_SNAPSHOT_KEY = {};
const TARGET_PART_LENGTH = 65_536;
/**
 * Older load reports are not sent, because a caller treats every load that it receives as current.
 */
const MAX_LOAD_AGE_MS = 3_000;
