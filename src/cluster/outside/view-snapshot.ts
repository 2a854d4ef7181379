import type { NodeInfo } from '../swim/node-info.ts';
import { hasSameServices, withServices } from '../swim/services.ts';
import { hasSameTags } from '../swim/tags.ts';
import type { ViewedNode, ViewPart, ViewStatus } from './view-protocol.ts';

/**
 * A node's member list at one moment. The update from an earlier snapshot is encoded only once, and
 * shared by all callers that have that earlier snapshot. This class does no I/O.
 */
export class ViewSnapshot {
  readonly atMs: number;
  readonly #status: ViewStatus;
  readonly #recentlyLeft: ReadonlySet<string>;
  readonly #nodes = new Map<string, NodeInfo>();
  readonly #updates = new WeakMap<object, readonly Uint8Array[]>();

  /**
   * Reuses the objects of unchanged nodes from `previous` to save memory, because each idle caller
   * keeps a snapshot alive.
   */
  constructor(view: NodeView, previous?: ViewSnapshot) {
    this.atMs = view.atMs;
    this.#status = view.status;
    this.#recentlyLeft = view.recentlyLeft ?? new Set();
    for (const node of view.nodes) {
      const known = previous ? previous.#nodes.get(node.nodeId) : undefined;
      this.#nodes.set(node.nodeId, known && known.loadAtMs === node.loadAtMs && isSameNode(known, node) ? known : node);
    }
  }

  /**
   * Returns the messages that update a caller from the snapshot `sent` to this snapshot, or the
   * whole list if `sent` is undefined. There is always at least one message.
   */
  updateFrom(sent: ViewSnapshot | undefined): readonly Uint8Array[] {
    const messages = this.#updates.get(sent ?? NOTHING) ?? split(this.#changesFrom(sent));
    this.#updates.set(sent ?? NOTHING, messages);
    return messages;
  }

  #changesFrom(sent: ViewSnapshot | undefined): ViewPart {
    const known = sent ? sent.#nodes : new Map<string, NodeInfo>();
    const changed = sent
      ? [...this.#nodes.values()].filter((node) => node !== known.get(node.nodeId))
      : this.#firstNodes();
    const hasNewLoad = ({ nodeId, loadAtMs }: NodeInfo): boolean =>
      loadAtMs !== undefined && loadAtMs !== known.get(nodeId)?.loadAtMs && this.atMs - loadAtMs <= MAX_LOAD_AGE_MS;
    return {
      status: sent && JSON.stringify(sent.#status) === JSON.stringify(this.#status) ? undefined : this.#status,
      nodes: changed.filter((node) => !isSameNode(known.get(node.nodeId), node)).map(toViewed),
      forgotten: [...known.keys()].filter((nodeId) => !this.#nodes.has(nodeId)),
      loads: changed.filter(hasNewLoad).map(({ nodeId, load, serviceLoads }) => ({ nodeId, load, serviceLoads })),
      hasMore: false,
    };
  }

  /**
   * Returns the nodes for a caller's first update. Nodes that left a while ago are omitted. Nodes
   * that have just left are included, because a caller that got its list from another node before
   * may still have calls running on them.
   */
  #firstNodes(): readonly NodeInfo[] {
    const all = [...this.#nodes.values()];
    const listed = all.filter(({ nodeId, state }) => state !== 'left' || this.#recentlyLeft.has(nodeId));
    // Callers do not trust a list with a single node, because that node may have just restarted. So
    // add one departed node, if there is any.
    return listed.length > 1 ? listed : [...listed, ...all.filter((node) => !listed.includes(node)).slice(-1)];
  }
}

interface NodeView {
  readonly status: ViewStatus;
  readonly nodes: readonly NodeInfo[];
  /** The ids of the departed nodes that are still listed for a new caller. */
  readonly recentlyLeft?: ReadonlySet<string>;
  readonly atMs: number;
}

/** Encodes an update as messages of about {@link PART_LENGTH} characters. */
function split(update: ViewPart): readonly Uint8Array[] {
  const messages: Uint8Array[] = [];
  let lists: Record<'nodes' | 'forgotten' | 'loads', unknown[]> = { nodes: [], forgotten: [], loads: [] };
  let length = 0;
  for (const name of ['nodes', 'forgotten', 'loads'] as const)
    for (const item of update[name]) {
      lists[name].push(item);
      length += JSON.stringify(item).length;
      if (length < PART_LENGTH) continue;
      messages.push(Buffer.from(JSON.stringify({ ...lists, hasMore: true })));
      lists = { nodes: [], forgotten: [], loads: [] };
      length = 0;
    }
  return [...messages, Buffer.from(JSON.stringify({ ...update, ...lists }))];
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

function toViewed({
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

const NOTHING = {};
const PART_LENGTH = 65_536;
/**
 * Older load reports are not sent, because a caller treats every load that it receives as current.
 */
const MAX_LOAD_AGE_MS = 3_000;
