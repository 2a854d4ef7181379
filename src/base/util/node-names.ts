/**
 * The subject name that makes a certificate that of a node: `rpcnet:node:worker-7`. With `*` it
 * fits every node. So does a self-signed certificate, which is its own authority. Any other
 * certificate is not a node's, so its holder can call services but not take part in a cluster.
 */
export function nodeName(nodeId: string): string {
  return PREFIX + encodeURIComponent(nodeId).replaceAll('%3A', ':').replaceAll("'", '%27');
}

/** Whether a certificate with these subject names belongs to the node. */
export function namesNode(certificate: Named, nodeId: string): boolean {
  return nodeNamesIn(certificate).some(
    (name) => name === `URI:${nodeName(nodeId)}` || name === `URI:${nodeName(ANY_NODE)}`,
  );
}

/** Whether a certificate with these subject names belongs to any node at all. */
export function namesAnyNode(certificate: Named): boolean {
  return nodeNamesIn(certificate).length > 0;
}

/**
 * Whether a certificate with these subject names belongs to some of these nodes, and to no other.
 */
export function namesOnly(certificate: Named, nodeIds: readonly string[]): boolean {
  const names = nodeNamesIn(certificate);
  return (
    names.length > 0 &&
    names.every((name) => nodeIds.some((nodeId) => nodeId !== ANY_NODE && name === `URI:${nodeName(nodeId)}`))
  );
}

/**
 * The node that a certificate with these subject names belongs to; undefined when it is not a
 * node's.
 */
export function nodeIdIn(certificate: Named): string | undefined {
  const [name] = nodeNamesIn(certificate);
  return name === undefined ? undefined : decodeURIComponent(name.slice(`URI:${PREFIX}`.length));
}

/**
 * The node that a certificate with these subject names belongs to; undefined unless it fits exactly
 * one.
 */
export function soleNodeIdIn(certificate: Named): string | undefined {
  const nodeId = nodeIdIn(certificate);
  return nodeId !== undefined && namesOnly(certificate, [nodeId]) ? nodeId : undefined;
}

function nodeNamesIn({ subjectNames, isSelfSigned }: Named): readonly string[] {
  return isSelfSigned ? [`URI:${nodeName(ANY_NODE)}`] : subjectNames.filter((name) => name.startsWith(`URI:${PREFIX}`));
}

/** In place of a name: the certificate fits every node. */
export const ANY_NODE = '*';

const PREFIX = 'rpcnet:node:';

interface Named {
  /** As in `PeerCertificate`. */
  readonly subjectNames: readonly string[];
  readonly isSelfSigned?: boolean;
}
