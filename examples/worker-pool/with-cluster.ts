/** A pool of three workers. One goes away, another one comes, and no call fails. `by-hand.ts` does the same without the cluster. */
import { createDevelopmentCertificates } from 'rpcnet';
import { type ClusterNode, joinCluster } from 'rpcnet/cluster';
import { ThumbnailsClient, thumbnailsService } from '../generated/thumbnails/index.ts';

const { ca, node } = await createDevelopmentCertificates();
const identity = { ...node, ca: ca.cert };

const gateway = await joinCluster({ identity, nodeId: 'gateway' });
const [first, ...others] = [
  await startWorker('worker-1'),
  await startWorker('worker-2'),
  await startWorker('worker-3'),
];

const thumbnails = gateway.client(ThumbnailsClient);
console.log(await makeCalls());
await Promise.all([makeCalls(), first?.close()]);
others.push(await startWorker('worker-4'));
console.log(await makeCalls());
for (const node of [...others, gateway]) await node.close();

function startWorker(nodeId: string): Promise<ClusterNode> {
  const services = [thumbnailsService({ make: () => nodeId })];
  return joinCluster({ identity, nodeId, seeds: [gateway.server.address ?? ''], tags: { role: 'worker' }, services });
}

/** Makes 300 calls, 10 at a time, and tells which workers answered. */
async function makeCalls(): Promise<string> {
  const answers: string[] = [];
  const one = async (): Promise<void> => {
    for (let call = 0; call < 30; call++) answers.push(await thumbnails.make('cat.png'));
  };
  await Promise.all(Array.from({ length: 10 }, one));
  return `${answers.length} calls to ${[...new Set(answers)].sort().join(', ')}`;
}
