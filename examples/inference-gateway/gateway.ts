/** An HTTP gateway to a pool of two workers, which it starts and, when they are killed, starts again. */
import { type ChildProcess, fork } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { createDevelopmentAuthority } from 'rpcnet';
import { joinCluster } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { inferenceMethods } from './generated/inference/index.ts';

const authority = await createDevelopmentAuthority();
const { cert, key } = await authority.issue({ nodeId: 'gateway' });
const node = await joinCluster({
  nodeId: 'gateway',
  identity: { cert, key, ca: authority.cert },
  closeOnSignal: false,
});

const gateway = new HttpGateway(node, { forwardHeaders: ['traceparent'] })
  .route('/inference/generate', inferenceMethods.generate, ({ headers }) => ({
    affinity: headers['x-user'],
    resume: (request, last) => ({ ...request, after: last.sequence }),
  }))
  .openapi('/openapi.json', JSON.parse(read('generated/openapi.json')));

const web = createServer((request, response) => {
  const { method, url = '' } = request;
  if (url === '/') response.setHeader('content-type', 'text/html; charset=utf-8').end(read('page.html'));
  else if (method === 'POST' && url.startsWith('/kill/'))
    response.end(String(workers.get(url.slice(6))?.kill('SIGKILL') ?? false));
  else gateway.listener(request, response);
});

const workers = new Map<string, ChildProcess>();
for (const name of ['worker-1', 'worker-2']) await startWorker(name);
await node.cluster.ready({ minNodes: 3 });
web.once('error', ({ message }) => {
  console.error(`${message}; PORT chooses another one`);
  process.exit(1);
});
web.listen(Number(process.env.PORT ?? 8080), '127.0.0.1', () => {
  console.log(`Open http://127.0.0.1:${(web.address() as AddressInfo).port}`);
});

async function startWorker(name: string): Promise<void> {
  const { cert, key } = await authority.issue({ nodeId: name });
  const env = { ...process.env, WORKER: name, SEED: node.server.address, CERT: cert, KEY: key, CA: authority.cert };
  const worker = fork(new URL('worker.ts', import.meta.url), { env });
  worker.once('exit', () => setTimeout(startWorker, 3_000, name));
  workers.set(name, worker);
}

function read(path: string): string {
  return readFileSync(new URL(path, import.meta.url), 'utf8');
}
