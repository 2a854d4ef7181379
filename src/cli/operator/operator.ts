import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Peer, Pem } from '../../base/interfaces/transport.ts';
import {
  ANY_NODE,
  isNodeCertificate,
  isValidForNode,
  NODE_SERVER_NAME,
  nodeIdIn,
  nodeName,
} from '../../base/util/node-names.ts';
import { type NodeStatus, viewMethod } from '../../cluster/admin/admin-protocol.ts';
import { tagsText } from '../../cluster/admin/event-text.ts';
import { proofFor } from '../../cluster/security/join-tokens.ts';
import { NODE_ID_KEY } from '../../cluster/security/peer-guard.ts';
import type { Tags } from '../../gossip/swim/node-info.ts';
import type { CallOptions } from '../../rpc/calls/channel.ts';
import type { Interceptor } from '../../rpc/calls/intercepted-call.ts';
import type { Client } from '../../rpc/client/client.ts';
import { type ClientOptions, NODE_ID } from '../../rpc/client/client-options.ts';
import { serviceOf } from '../../rpc/services/reflection.ts';
import { toPeerCertificate } from '../../transports/certs/peer-certificate.ts';
import { parseCertificates } from '../../transports/certs/pem.ts';
import { connect } from './connect.ts';

/** The flags with which an operator authenticates to a cluster. */
export interface OperatorFlags {
  readonly token?: string;
  readonly as?: string;
}

/**
 * Returns the call options for an operator. Read-only calls identify the caller as the node that
 * `--as` or the certificate names. Calls that change the cluster identify the caller as the
 * wildcard node `*`, which needs an operator's certificate or the join token.
 */
export function operatorOptions(
  { cert }: ClientOptions,
  flags: OperatorFlags,
): { readonly looking: CallOptions; readonly changing: CallOptions } {
  const optionsAsNode = (nodeId: string): CallOptions => ({ metadata: { [NODE_ID_KEY]: nodeId } });
  return { looking: optionsAsNode(flags.as ?? nameInCertificate(cert) ?? ANY_NODE), changing: optionsAsNode(ANY_NODE) };
}

function nameInCertificate(cert: Pem | undefined): string | undefined {
  return cert === undefined ? undefined : nodeIdIn(toPeerCertificate(parseCertificates(cert, 'cert')[0]));
}

/**
 * Connects to an address, or to a node from the member list that another node returned. With a join
 * token, every call carries a proof of the token that is bound to the server's certificate, so the
 * client accepts no other certificate when it reconnects.
 * @throws RpcError as {@link expectNode}
 */
export function connectAsOperator(
  to: string | NodeStatus,
  identity: ClientOptions,
  flags: OperatorFlags,
): Promise<Client> {
  const joinToken = flags.token ?? process.env.RPCNET_JOIN_TOKEN;
  const { address, options, expectPeer } = typeof to === 'string' ? anyNodeAt(to, identity) : nodeTarget(to, identity);
  if (joinToken === undefined) return connect(address, options, expectPeer);
  let firstPeer: Peer | undefined;
  const addTokenProof: Interceptor = (next) => (call) =>
    next({ ...call, metadata: { ...call.metadata, ...(firstPeer && proofFor(firstPeer, joinToken)) } });
  return connect(address, { ...options, interceptors: [addTokenProof] }, (peer) => {
    expectPeer(peer);
    firstPeer ??= peer;
    if (firstPeer.certificate?.fingerprint256 !== peer.certificate?.fingerprint256)
      throw new RpcError('UNAVAILABLE', `${address} has another certificate than before`);
  });
}

/** What a command needs to connect to a node and to verify it. */
export interface NodeTarget {
  readonly address: string;
  readonly options: ClientOptions & { readonly [NODE_ID]?: string };
  readonly expectPeer: (peer: Peer) => void;
}

function anyNodeAt(address: string, identity: ClientOptions): NodeTarget {
  return { address, options: identity, expectPeer: () => undefined };
}

/**
 * Returns the target for a node from a member list. The client checks the server's certificate. It
 * also sends the node's id, so that another node with the same certificate refuses the connection.
 */
export function nodeTarget(node: NodeStatus, identity: ClientOptions): NodeTarget {
  return {
    address: node.address,
    options: { serverName: NODE_SERVER_NAME, ...identity, [NODE_ID]: node.nodeId },
    expectPeer: expectNode(node, identity),
  };
}

/** Connects to a node from a member list, and to no other server at its address. */
export function connectToNode(node: NodeStatus, identity: ClientOptions): Promise<Client> {
  const { address, options, expectPeer } = nodeTarget(node, identity);
  return connect(address, options, expectPeer);
}

/**
 * Returns a function that checks that the server at a node's address really is that node. The
 * address comes from another node, which could lie in order to receive the request itself. The
 * server's certificate must therefore be valid for the expected node.
 *
 * Some clusters have no node ids in their certificates. So the check also passes if the server's
 * certificate and the caller's certificate both lack a node id.
 * @throws RpcError `UNAUTHENTICATED`
 */
function expectNode({ nodeId, address }: NodeStatus, identity: ClientOptions): (peer: Peer) => void {
  return ({ certificate = { subjectNames: [] } }) => {
    if (
      isValidForNode(certificate, nodeId) ||
      (!isNodeCertificate(certificate) && nameInCertificate(identity.cert) === undefined)
    )
      return;
    const message = `The certificate of ${address} is not that of node ${JSON.stringify(nodeId)}: it lacks the subject name URI:${nodeName(nodeId)}`;
    throw new RpcError('UNAUTHENTICATED', message);
  };
}

/** What a command knows of the nodes that it wants to call. */
interface WorkerQuery {
  readonly tags: Tags;
  /** Nodes that announce this method's service are preferred. */
  readonly method: string;
}

/**
 * Connects to the least busy node with the given tags, according to the node at `address`.
 * @throws RpcError `NOT_FOUND`
 */
export async function connectToWorker(address: string, identity: ClientOptions, query: WorkerQuery): Promise<Client> {
  const [worker] = await findWorkers(address, identity, query);
  return connectToNode(worker, identity);
}

/**
 * Returns the alive nodes with the given tags, least busy first, according to the node at
 * `address`.
 * @throws RpcError `NOT_FOUND`
 */
export async function findWorkers(
  address: string,
  identity: ClientOptions,
  { tags, method }: WorkerQuery,
): Promise<readonly [NodeStatus, ...NodeStatus[]]> {
  const client = await connectAsOperator(address, identity, {});
  try {
    const { nodes, seenBy } = await client.unary(viewMethod, '', operatorOptions(identity, {}).looking);
    const workers = nodes
      .filter((node) => node.state === 'alive' && hasTags(node.tags, tags))
      .sort((a, b) => a.load - b.load);
    // Raw handlers and shortened views may list no service, so the tags alone decide then.
    const serving = workers.filter(({ services }) => services?.includes(serviceOf(method)));
    const [firstWorker, ...others] = serving.length > 0 ? serving : workers;
    if (firstWorker !== undefined) return [firstWorker, ...others];
    const hasTruncatedTags = nodes.some((node) => node.state === 'alive' && '…' in node.tags);
    const advice = hasTruncatedTags
      ? 'some tags were too large to send, so choose by role'
      : `rpcnet cluster nodes ${address} lists them all`;
    throw new RpcError('NOT_FOUND', `${seenBy} sees no node alive with ${tagsText(tags)}; ${advice}`);
  } finally {
    await client.close();
  }
}

export function hasTags(tags: Tags, wanted: Tags): boolean {
  return Object.entries(wanted).every(([key, value]) => tags[key] === value);
}

/**
 * Parses a `key=value` argument, and returns it together with the tags of earlier arguments.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function readTag(text: string, before: Tags = {}): Tags {
  const equalsIndex = text.indexOf('=');
  if (equalsIndex < 1) throw new RpcError('INVALID_ARGUMENT', `expected key=value, got ${text}`);
  return { ...before, [text.slice(0, equalsIndex)]: text.slice(equalsIndex + 1) };
}
