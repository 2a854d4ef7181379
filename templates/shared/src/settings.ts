import cluster from 'node:cluster';
import { X509Certificate } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { hostname } from 'node:os';
import type { AllowUndefined, ClusterPeer, JoinOptions } from 'rpcnet/cluster';

/** SEED is one address, or several with commas between them. */
const seeds = (process.env.SEED ?? '127.0.0.1:4001').split(',').map((address) => address.trim());
/** The first seed. The gateway listens there, unless LISTEN is set. */
export const seed = seeds[0] as string;
/** Set where nodes share the certificate of their role, as in deploy/kubernetes.yaml. */
const role = certifiedName('role');

/** The memory for buffered messages. The default of 512 MiB needs a container of 2 GB: see docs/limits.md. */
export const maxBufferedBytes = Number(process.env.MAX_BUFFERED_MIB || 512) * 2 ** 20;

/** How gateway and workers join the cluster. */
export const settings = {
  nodeId: ownName(process.argv[2] ?? certifiedName('node') ?? nameOfHost()),
  clusterName: process.env.CLUSTER_NAME || undefined,
  seeds,
  listen: ownAddress(process.env.LISTEN),
  advertiseAddress: process.env.ADVERTISE || undefined,
  authorize: role === undefined ? undefined : hasRoleOfName,
  server: { tuning: { maxBufferedBytes } },
} satisfies AllowUndefined<JoinOptions>;

/** Of the processes that PM2 starts for one program, only the first gets a fixed port. */
export function ownAddress(address: string | undefined): string | undefined {
  return Number(process.env.NODE_APP_INSTANCE) > 0 ? address?.replace(/\d+$/, '0') : address;
}

/** Under PM2 or node:cluster, each process needs a name of its own, unless a certificate dictates one. */
function ownName(name: string): string {
  const hasSiblings = cluster.isWorker || Number(process.env.NODE_APP_INSTANCE) > 0;
  return hasSiblings && name !== certifiedName('node') ? `${name}-${process.pid}` : name;
}

/** A name begins with a role, which the certificate must have: worker-5d8f needs rpcnet:role:worker. Operators call as "*". */
function hasRoleOfName({ nodeId, certificate }: ClusterPeer): boolean {
  const needed = nodeId === '*' ? 'operator' : nodeId.split('-')[0];
  return certificate?.subjectNames.includes(`URI:rpcnet:role:${needed}`) ?? false;
}

function nameOfHost(): string {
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
