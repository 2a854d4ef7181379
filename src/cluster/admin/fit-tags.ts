import { isActive, type NodeInfo, type Tags } from '../swim/node-info.ts';
import { tagBytes } from '../swim/tags.ts';

/**
 * The nodes, with as many of their tags and services as fit into a response to an operator. They
 * may take 64 MB in all, and six times that as JSON.
 *
 * Active nodes come first, and of those the ones with the least. The others keep a short `role`,
 * and get a tag with the key `…` for the rest, and a service `…` in place of theirs.
 */
export function fitTags(nodes: readonly NodeInfo[]): readonly NodeInfo[] {
  const sized = nodes.map((node) => ({ node, rank: (isActive(node.state) ? 0 : MAX_BYTES) + sizeOf(node) }));
  const whole = new Set<NodeInfo>();
  let left = MAX_BYTES;
  for (const { node } of sized.sort((a, b) => a.rank - b.rank)) {
    left -= Buffer.byteLength(JSON.stringify(node.tags) + (JSON.stringify(node.services) ?? ''));
    if (left < 0) break;
    whole.add(node);
  }
  return nodes.map((node) => (whole.has(node) ? node : shortened(node)));
}

function shortened(node: NodeInfo): NodeInfo {
  return { ...node, tags: roleOnly(node.tags), ...(node.services?.length ? { services: ['…'] } : {}) };
}

function roleOnly({ role }: Tags): Tags {
  return role !== undefined && role.length <= ROLE_CHARACTERS ? { role, '…': '…' } : { '…': '…' };
}

function sizeOf({ tags, services = [] }: NodeInfo): number {
  const size = sizes.get(tags) ?? tagBytes(tags);
  sizes.set(tags, size);
  return services.reduce((sum, name) => sum + name.length + 1, size);
}

/** Measuring all of them for each response would take long. */
const sizes = new WeakMap<Tags, number>();

/** As JSON. Half of the largest message that clients accept by default. */
const MAX_BYTES = 2 * 1024 * 1024;
const ROLE_CHARACTERS = 32;
