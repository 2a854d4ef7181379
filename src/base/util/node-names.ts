/**
 * Returns the subject alternative name that marks a certificate as belonging to a node, for example
 * `rpcnet:node:worker-7`. A certificate with the id `*` is valid for every node, and so is a
 * self-signed certificate. The holder of a certificate without such a name can call services, but
 * cannot join a cluster.
 */
export function nodeName(nodeId: string): string {
  return NODE_NAME_PREFIX + encodeURIComponent(nodeId).replaceAll('%3A', ':').replaceAll("'", '%27');
}

/** Whether the certificate is valid for this node, either by its id or by the wildcard. */
export function isValidForNode(certificate: CertificateNames, nodeId: string): boolean {
  return nodeNamesIn(certificate).some(
    (name) => name === `URI:${nodeName(nodeId)}` || name === `URI:${nodeName(ANY_NODE)}`,
  );
}

/** Whether the certificate is valid for at least one node. */
export function isNodeCertificate(certificate: CertificateNames): boolean {
  return nodeNamesIn(certificate).length > 0;
}

/**
 * Whether the certificate is valid for at least one of `nodeIds`, and for no node outside that
 * list.
 */
export function isValidOnlyForNodes(certificate: CertificateNames, nodeIds: readonly string[]): boolean {
  const nodeNames = nodeNamesIn(certificate);
  return (
    nodeNames.length > 0 &&
    nodeNames.every((name) => nodeIds.some((nodeId) => nodeId !== ANY_NODE && name === `URI:${nodeName(nodeId)}`))
  );
}

/**
 * Returns the first node id in the certificate, which may be `*`. Returns undefined if the
 * certificate does not belong to a node.
 */
export function nodeIdIn(certificate: CertificateNames): string | undefined {
  const [name] = nodeNamesIn(certificate);
  return name === undefined ? undefined : decodeURIComponent(name.slice(`URI:${NODE_NAME_PREFIX}`.length));
}

/**
 * Returns the id of the node that the certificate belongs to, or undefined unless the certificate
 * is valid for exactly one node.
 */
export function soleNodeIdIn(certificate: CertificateNames): string | undefined {
  const nodeId = nodeIdIn(certificate);
  return nodeId !== undefined && isValidOnlyForNodes(certificate, [nodeId]) ? nodeId : undefined;
}

function nodeNamesIn({ subjectNames, isSelfSigned }: CertificateNames): readonly string[] {
  return isSelfSigned
    ? [`URI:${nodeName(ANY_NODE)}`]
    : subjectNames.filter((name) => name.startsWith(`URI:${NODE_NAME_PREFIX}`));
}

/** The wildcard node id. A certificate with this id is valid for every node. */
export const ANY_NODE = '*';

/** The host name in a node's certificate, wherever it runs. Its peers check its node id instead. */
export const NODE_SERVER_NAME = 'localhost';

const NODE_NAME_PREFIX = 'rpcnet:node:';

interface CertificateNames {
  /** The subject alternative names, in the format of `PeerCertificate.subjectNames`. */
  readonly subjectNames: readonly string[];
  readonly isSelfSigned?: boolean;
}
