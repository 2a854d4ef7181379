/** Begins the cluster, runs the conversions as jobs, and serves them to the page. */
import { hash } from 'node:crypto';
import { RpcError } from 'rpcnet';
import { joinCluster } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { Jobs } from 'rpcnet/jobs';
import { mediaMethods, type Settings, type Step } from './generated/media/index.ts';
import { resultsMethods, resultsService } from './generated/results/index.ts';
import { readResult, removeOldResults } from './storage.ts';

const [port = '8080', listen = '127.0.0.1:4001'] = process.argv.slice(2);
const node = await joinCluster({ nodeId: 'gateway', listen, closeOnSignal: { graceMs: 600_000 } });

const keepMs = 3_600_000;
const jobs = new Jobs(node, mediaMethods.convert, {
  redis: process.env.REDIS_URL ?? 'redis://127.0.0.1:6379',
  files: 'media-pool-files',
  keepMs,
  keepFailed: true,
  // A conversion cannot go on in the middle, so the next worker gets the same request.
  resume: (request) => request,
});
setInterval(() => removeOldResults(2 * keepMs).catch(console.error), 60_000).unref();

/** The storage key comes from the job and never from the client, and another tenant's job is NOT_FOUND. */
async function findResult(id: string, tenant: string): Promise<Extract<Step, { kind: 'finished' }>> {
  const { state } = await jobs.status(id, { tenant });
  const last = state === 'succeeded' ? await jobs.result(id, { tenant }) : undefined;
  if (last?.kind !== 'finished') throw new RpcError('NOT_FOUND', `The job has no result: its state is ${state}`);
  return last;
}

/** Names the settings too, so that two conversions of one file can be told apart. */
function toLabel({ name, output, seconds }: Settings): string {
  const label = `${name.slice(0, 255) || 'file'} to ${output.toUpperCase()}`;
  return seconds === undefined ? label : `${label}, first ${seconds} s`;
}

const results = resultsService({
  async *download(id, { tenant = '' }) {
    const { key } = await findResult(id, tenant);
    yield* readResult(key);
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
gateway.routes('/api', jobs.methods, {
  submit: ({ request }) => ({ label: toLabel(request.settings) }),
  follow: true,
  list: true,
  cancel: true,
  retry: true,
  remove: true,
});
gateway.route('/api/download', resultsMethods.download, {
  async download({ request, tenant = '' }) {
    const { saveAs } = await findResult(request.id, tenant);
    return { fileName: saveAs };
  },
});
console.log(`listening on ${await gateway.listen(`127.0.0.1:${port}`)}`);

node.server.onClose(() => gateway.close({ graceMs: 600_000 }));
