/** Begins the cluster, runs the conversions as jobs, and serves them to the page. */
import { hash } from 'node:crypto';
import { RpcError } from 'rpcnet';
import { joinCluster } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { Jobs } from 'rpcnet/jobs';
import { mediaMethods } from './generated/media/index.ts';
import { resultsMethods, resultsService } from './generated/results/index.ts';
import { readResult, removeOldResults } from './storage.ts';

const [port = '8080', listen = '127.0.0.1:4001'] = process.argv.slice(2);
const node = await joinCluster({ nodeId: 'gateway', listen, closeOnSignal: { graceMs: 600_000 } });

const keepMs = 3_600_000;
const jobs = new Jobs(node, mediaMethods.convert, {
  redis: process.env.REDIS_URL ?? 'redis://127.0.0.1:6379',
  files: 'media-pool-files',
  keepMs,
  // A conversion cannot go on in the middle, so the next worker gets the same request.
  resume: (request) => request,
});
setInterval(() => removeOldResults(2 * keepMs).catch(console.error), 60_000).unref();

const results = resultsService({
  // The key comes from the job and never from the client, and another tenant's job is NOT_FOUND.
  async *download(id, _saveAs, { tenant = '' }) {
    const { state } = await jobs.status(id, { tenant });
    const last = state === 'succeeded' ? await jobs.result(id, { tenant }) : undefined;
    if (last?.kind !== 'finished') throw new RpcError('NOT_FOUND', `The job has no result: its state is ${state}`);
    yield* readResult(last.key);
  },
});

const gateway = new HttpGateway(results, {
  // Each browser is a tenant, known by a random cookie. Check your own login here. Redis stores the
  // tenant, so the tenant is a hash of the secret.
  authenticate({ headers }) {
    const secret = /(?:^|; )visitor=([\w-]+)/.exec(headers.cookie ?? '')?.[1];
    return secret === undefined ? undefined : { tenant: hash('sha256', secret) };
  },
});
gateway.routes('/api', jobs.methods, { submit: true, status: true, watch: true, cancel: true, list: true });
gateway.route('/api/download', resultsMethods.download, { download: ({ request }) => ({ fileName: request.saveAs }) });
console.log(`listening on ${await gateway.listen(`127.0.0.1:${port}`)}`);

node.server.onClose(() => gateway.close({ graceMs: 600_000 }));
