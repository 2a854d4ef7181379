/** A worker process. It joins at once, and is ready when its thread has loaded the model. */
import { once } from 'node:events';
import { threaded } from 'rpcnet';
import { joinCluster } from 'rpcnet/cluster';
import { embedding } from './embedding.ts';
import type { WorkerSettings } from './pool.ts';

const [{ nodeId, identity, seeds, maxItems }] = (await once(process, 'message')) as [WorkerSettings];

const service = threaded(embedding, new URL('./model.js', import.meta.url), { capacity: 64, data: { maxItems } });
const node = await joinCluster({
  nodeId,
  identity,
  seeds,
  tags: { role: 'worker', name: nodeId },
  services: [service],
});

process.on('disconnect', () => void node.close());
for await (const status of node.server.health.watch(service.name, new AbortController().signal)) {
  if (status === 'SERVING') process.send?.('ready');
}
