/** Begins the cluster, and serves the page's uploads and downloads. */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { joinCluster } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { poolFetch } from 'rpcnet/models';
import { jobsMethods, jobsService } from './generated/jobs/index.ts';
import { MediaClient } from './generated/media/index.ts';
import { jobsHandler } from './jobs.ts';

const [port = '8080', listen = '127.0.0.1:4001'] = process.argv.slice(2);
const node = await joinCluster({ nodeId: 'gateway', listen, closeOnSignal: { graceMs: 600_000 } });
const folder = await mkdtemp(join(tmpdir(), 'jobs-'));

const gateway = new HttpGateway(jobsService(jobsHandler(folder, node.client(MediaClient), poolFetch(node))));
gateway.routes('/api', jobsMethods, { run: true, result: { download: ({ request }) => ({ fileName: request.name }) } });
console.log(`listening on ${await gateway.listen(`127.0.0.1:${port}`)}`);

node.server.onClose(async () => {
  await gateway.close({ graceMs: 600_000 });
  await rm(folder, { recursive: true });
});
