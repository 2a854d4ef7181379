/** Begins the cluster, and serves the page's uploads and downloads. */
import { mkdir } from 'node:fs/promises';
import { joinCluster } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { poolFetch } from 'rpcnet/models';
import { jobsMethods, jobsService } from './generated/jobs/index.ts';
import { MediaClient } from './generated/media/index.ts';
import { jobsHandler, removeOldFiles } from './jobs.ts';

const [port = '8080', listen = '127.0.0.1:4001'] = process.argv.slice(2);
const node = await joinCluster({ nodeId: 'gateway', listen, closeOnSignal: { graceMs: 600_000 } });

// The folder outlives this process, so that a page can resume its job after a restart.
const folder = 'media-pool-files';
await mkdir(folder, { recursive: true });
setInterval(() => removeOldFiles(folder).catch(console.error), 60_000).unref();

const gateway = new HttpGateway(jobsService(jobsHandler(folder, node.client(MediaClient), poolFetch(node))));
gateway.routes('/api', jobsMethods, {
  upload: true,
  convert: true,
  run: true,
  result: { download: ({ request }) => ({ fileName: request.saveAs ?? request.name }) },
});
console.log(`listening on ${await gateway.listen(`127.0.0.1:${port}`)}`);

node.server.onClose(() => gateway.close({ graceMs: 600_000 }));
