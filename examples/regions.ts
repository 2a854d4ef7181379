/**
 * A cluster for each region, and one above them for their leaders. Nodes gossip only with their own region, and a call from elsewhere goes through its leader.
 *
 * Use this when regions are far apart or belong to different teams. Up to a few hundred nodes that reach each other, one cluster with the tag `region` does the same
 * with less: `workers: { prefer: { region: 'eu' } }` keeps a node's calls in its region while a worker there has a free slot.
 */
import { createDevelopmentCertificates } from 'rpcnet';
import { type ClusterNode, joinCluster } from 'rpcnet/cluster';
import { ThumbnailsClient, thumbnailsService } from './generated/thumbnails/index.ts';

const { ca, node } = await createDevelopmentCertificates();
const identity = { ...node, ca: ca.cert };
const nodes: ClusterNode[] = [];

const world = await join({ clusterName: 'leaders', nodeId: 'world' });
for (const region of ['eu', 'us']) {
  // A leader is in both clusters: below it calls workers, above it is one.
  const inside = await join({ clusterName: region, nodeId: `leader-${region}` });
  for (const nodeId of [`${region}-1`, `${region}-2`]) {
    const services = [thumbnailsService({ make: (picture) => `${picture} made in ${region}` })];
    await join({ clusterName: region, nodeId, seeds: [addressOf(inside)], tags: { role: 'worker' }, services });
  }
  const workers = inside.client(ThumbnailsClient);
  const services = [thumbnailsService({ make: (picture, context) => workers.make(picture, context.callOptions()) })];
  await join({
    clusterName: 'leaders',
    nodeId: region,
    seeds: [addressOf(world)],
    tags: { role: 'worker', region },
    services,
  });
}

await world.cluster.ready({ minNodes: 3 });
for (const region of ['eu', 'us']) {
  console.log(await world.client(ThumbnailsClient, { region }).make('cat.png'));
}
for (const node of nodes.reverse()) await node.close();

async function join(options: Parameters<typeof joinCluster>[0]): Promise<ClusterNode> {
  const joined = await joinCluster({ identity, ...options });
  nodes.push(joined);
  return joined;
}

function addressOf({ server }: ClusterNode): string {
  return server.address ?? '';
}
