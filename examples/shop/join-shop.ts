import { type ClusterNode, type JoinOptions, joinCluster } from 'rpcnet/cluster';

const { CERT_DIR = 'certs', SEED = '127.0.0.1:4001' } = process.env;

/** Joins the gateway's cluster as a worker. The node announces its services, so callers need no tag to find them. */
export async function joinShop(name: string, options: JoinOptions): Promise<ClusterNode> {
  const nodeId = `${name}-${process.pid}`;
  const node = await joinCluster({ identity: CERT_DIR, nodeId, seeds: [SEED], tags: { role: 'worker' }, ...options });
  console.log(`${nodeId} is ready`);
  return node;
}
