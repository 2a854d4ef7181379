/** Begins the cluster, and serves the page, its uploads and its downloads. */
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { createServer } from 'node:http';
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

const gateway = new HttpGateway(jobsService(jobsHandler(folder, node.client(MediaClient), poolFetch(node))))
  .route('/jobs', jobsMethods.run, { maxFileBytes: 2 ** 30 })
  .route('/result', jobsMethods.result, { download: ({ request }) => ({ fileName: request.name }) });

const page = await readFile(new URL('page.html', import.meta.url));
const web = createServer((request, response) => {
  if (request.url === '/') response.setHeader('content-type', 'text/html; charset=utf-8').end(page);
  else gateway.listener(request, response);
}).listen(Number(port), '127.0.0.1', () => console.log(`Open http://127.0.0.1:${port}`));

node.server.onClose(async () => {
  web.close();
  await gateway.close({ graceMs: 600_000 });
  await rm(folder, { recursive: true });
});
