import { isActive, type NodeInfo, type Tags } from '../../gossip/swim/node-info.ts';
import { tagBytes } from '../../gossip/swim/tags.ts';

/**
 * Returns the nodes with as many of their tags and services as fit into a response to an operator.
 * Unshortened, these could take 64 MB in total, and six times as much as JSON.
 *
 * Active nodes have priority, and among them the nodes with the smallest tags. A node that does not
 * fit keeps only a short `role` tag. Its other tags are replaced by a tag named `…`, and its
 * services by a service named `…`.
 */
export function fitTags(nodes: readonly NodeInfo[]): readonly NodeInfo[] {
  const rankedNodes = nodes.map((node) => ({
    node,
    rank: (isActive(node.state) ? 0 : MAX_TOTAL_TAG_BYTES) + nodeSizeBytes(node),
  }));
  const unshortenedNodes = new Set<NodeInfo>();
  let remainingBytes = MAX_TOTAL_TAG_BYTES;
  for (const { node } of rankedNodes.sort((a, b) => a.rank - b.rank)) {
    remainingBytes -= Buffer.byteLength(JSON.stringify(node.tags) + (JSON.stringify(node.services) ?? ''));
    if (remainingBytes < 0) break;
    unshortenedNodes.add(node);
  }
  return nodes.map((node) => (unshortenedNodes.has(node) ? node : withShortenedTags(node)));
}

function withShortenedTags(node: NodeInfo): NodeInfo {
  return { ...node, tags: roleTagOnly(node.tags), ...(node.services?.length ? { services: ['…'] } : {}) };
}

function roleTagOnly({ role }: Tags): Tags {
  return role !== undefined && role.length <= MAX_ROLE_LENGTH ? { role, '…': '…' } : { '…': '…' };
}

function nodeSizeBytes({ tags, services = [] }: NodeInfo): number {
  const tagsSize = tagSizeCache.get(tags) ?? tagBytes(tags);
  tagSizeCache.set(tags, tagsSize);
  return services.reduce((sum, name) => sum + name.length + 1, tagsSize);
}

/**
 * Caches the size of each set of tags, because measuring all tags for each response would be slow.
 */
const tagSizeCache = new WeakMap<Tags, number>();

/**
 * The budget for the tags and services of all nodes, as JSON. It is half of the largest message
 * that clients accept by default.
 */
const MAX_TOTAL_TAG_BYTES = 2 * 1024 * 1024;
const MAX_ROLE_LENGTH = 32;
