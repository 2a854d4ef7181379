/**
 * The subject name that makes a certificate that of a node: `rpcnet:node:worker-7`. With `*` it fits every node. A certificate without such a name is not a node's,
 * so its holder can call services but not take part in a cluster.
 */
export function nodeName(nodeId: string): string {
  return PREFIX + encodeURIComponent(nodeId).replaceAll('%3A', ':').replaceAll("'", '%27');
}

/** Whether a certificate with these subject names belongs to the node. */
export function namesNode({ subjectNames }: Named, nodeId: string): boolean {
  return subjectNames.includes(`URI:${nodeName(nodeId)}`) || subjectNames.includes(`URI:${nodeName(ANY_NODE)}`);
}

/** Whether a certificate with these subject names belongs to any node at all. */
export function namesAnyNode({ subjectNames }: Named): boolean {
  return subjectNames.some((name) => name.startsWith(`URI:${PREFIX}`));
}

/** Whether a certificate with these subject names belongs to some of these nodes, and to no other. */
export function namesOnly({ subjectNames }: Named, nodeIds: readonly string[]): boolean {
  const names = subjectNames.filter((name) => name.startsWith(`URI:${PREFIX}`));
  return names.length > 0 && names.every((name) => nodeIds.some((nodeId) => nodeId !== ANY_NODE && name === `URI:${nodeName(nodeId)}`));
}

/** The node that a certificate with these subject names belongs to; undefined when it is not a node's. */
export function nodeIdIn({ subjectNames }: Named): string | undefined {
  const name = subjectNames.find((one) => one.startsWith(`URI:${PREFIX}`));
  return name === undefined ? undefined : decodeURIComponent(name.slice(`URI:${PREFIX}`.length));
}

/** In place of a name: the certificate fits every node. */
export const ANY_NODE = '*';

const PREFIX = 'rpcnet:node:';

interface Named {
  /** As in `PeerCertificate`. */
  readonly subjectNames: readonly string[];
}
