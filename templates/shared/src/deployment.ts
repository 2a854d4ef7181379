// What a deployment needs: the ready signal for PM2, and the ids and ports for PM2, Kubernetes and certificates for roles.
import cluster from 'node:cluster';
import { X509Certificate } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { hostname } from 'node:os';
import type { ClusterNode, ClusterPeer, JoinOptions } from 'rpcnet/cluster';

/** Set where nodes share the certificate of their role, as in deploy/kubernetes.yaml. */
const role = certifiedName('role');
/** Whether PM2 has started another process of this program first. */
const isLaterInstance = Number(process.env.NODE_APP_INSTANCE) > 0;

/** With certificates for roles, only a node whose id begins with its role may join. */
export const authorize: JoinOptions['authorize'] = role === undefined ? undefined : hasRoleOfId;

/**
 * Prints the message and tells PM2 once all services can serve, because PM2 then stops the old process.
 * A service that runs in threads is still loading when joinCluster returns.
 */
export async function reportReady(node: ClusterNode, message: string, services: readonly { name: string }[] = []): Promise<void> {
  for (const { name } of services) if (!(await waitUntilServing(node, name))) return;
  console.log(message);
  process.send?.('ready');
}

/** Returns the given id, or else the id in the certificate, or else the host's name. */
export function chooseNodeId(givenId: string | undefined): string {
  const certifiedId = certifiedName('node');
  const id = givenId ?? certifiedId ?? idOfHost();
  // Under PM2 or node:cluster, each process needs an id of its own, unless a certificate dictates the id.
  return (cluster.isWorker || isLaterInstance) && id !== certifiedId ? `${id}-${process.pid}` : id;
}

/** Of the processes that PM2 starts for one program, only the first gets a fixed port. */
export function ownAddress(address: string | undefined): string | undefined {
  return isLaterInstance ? address?.replace(/\d+$/, '0') : address;
}

/** Resolves with false if the node shuts down first. */
async function waitUntilServing(node: ClusterNode, service: string): Promise<boolean> {
  for await (const status of node.server.health.watch(service, new AbortController().signal)) if (status === 'SERVING') return true;
  return false;
}

/** The id worker-5d8f needs a certificate for rpcnet:role:worker. Operators call with the id "*". */
function hasRoleOfId({ nodeId, certificate }: ClusterPeer): boolean {
  const neededRole = nodeId === '*' ? 'operator' : nodeId.split('-')[0];
  return certificate?.subjectNames.includes(`URI:rpcnet:role:${neededRole}`) ?? false;
}

function idOfHost(): string {
  return role === undefined || hostname().startsWith(`${role}-`) ? hostname() : `${role}-${hostname()}`;
}

/** Returns the node or role that the certificates in the folder certs name, if they name exactly one. */
function certifiedName(kind: 'node' | 'role'): string | undefined {
  const prefix = `URI:rpcnet:${kind}:`;
  const [name, ...others] = readSubjectNames().filter((each) => each.startsWith(prefix));
  if (name === undefined || name === `${prefix}*` || others.length > 0) return undefined;
  return decodeURIComponent(name.slice(prefix.length));
}

function readSubjectNames(): string[] {
  try {
    const files = readdirSync('certs').filter((file) => file === 'tls.crt' || file.endsWith('_cert.pem'));
    return files.flatMap((file) => new X509Certificate(readFileSync(`certs/${file}`)).subjectAltName?.split(', ') ?? []);
  } catch {
    // joinCluster reads the node's files too, and reports what is wrong with them.
    return [];
  }
}
