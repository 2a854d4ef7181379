import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { metricsText } from '../../../../src/admin.ts';
import { joinCluster } from '../../../../src/cluster.ts';
import { HttpGateway } from '../../../../src/http.ts';
import { defineService, RpcError, stream } from '../../../../src/index.ts';
import { TestNetwork } from '../../../../src/testing.ts';

const input = z.object({ code: z.string() });
const jobs = defineService('Jobs', {
  run: { input, output: z.string(), safe: true },
  watch: { input, output: stream(z.string()), safe: true },
});

describe('CANCELLED over HTTP', () => {
  it('keeps its message if a handler or a route has thrown it', async () => {
    const { gateway, send } = await start();
    gateway.route('/refuse', jobs.methods.run, ({ request }) => run(request));
    const body = JSON.stringify({ code: 'CANCELLED', message: 'An editor has stopped the job' });
    assert.deepEqual(await send('/run?code=CANCELLED'), [499, body]);
    assert.deepEqual(await send('/refuse?code=CANCELLED'), [499, body]);
    assert.ok((await send('/watch?code=CANCELLED'))[1].includes(body));
  });

  it('is an outage if the node of the gateway has closed', async () => {
    const { network, node, send } = await start();
    const response = send('/run?code=HANG', {}, false);
    await network.advance(1_000);
    await network.run(node.close({ graceMs: 0 }));
    const [status, body] = await network.run(response);
    assert.deepEqual([status, JSON.parse(body).message], [503, 'The service is not available at the moment']);
  });
});

describe('the metric of HTTP requests', () => {
  it('counts each request by route and status, with no label that a client chooses', async () => {
    const { send, counts } = await start();
    for (const path of ['/run?code=OK', '/r%75n?code=OK', '/run', '/run?code=INTERNAL', '/a', '/b']) await send(path);
    await send('/watch?code=INTERNAL');
    await send('/run', { method: 'PURGE' });
    assert.deepEqual(counts(), [
      'GET http /run 200: 2',
      'GET http /run 400: 1',
      'GET http /run 500 500: 1',
      'GET http 404: 2',
      'GET http /watch 200 500: 1',
      '_OTHER http /run 405: 1',
    ]);
  });

  it('counts a stream as failed only if its error has a status from 500 up', async () => {
    const { send, counts } = await start();
    for (const code of ['OK', 'NOT_FOUND', 'UNAVAILABLE']) await send(`/watch?code=${code}`);
    assert.deepEqual(counts(), ['GET http /watch 200: 2', 'GET http /watch 200 503: 1']);
  });

  it('counts a client that leaves early once, without a status', async () => {
    const { network, send, counts } = await start();
    await send('/run?code=OK', { signal: AbortSignal.abort() });
    const controller = new AbortController();
    const response = send('/run?code=HANG', { signal: controller.signal }, false);
    await network.advance(1_000);
    controller.abort();
    await network.run(response);
    assert.deepEqual(counts(), ['GET http /run: 2']);
  });
});

function run({ code }) {
  if (code === 'OK') return 'done';
  if (code === 'HANG') return new Promise(() => undefined);
  throw new RpcError(code, 'An editor has stopped the job');
}

async function start() {
  const network = new TestNetwork();
  const runtime = network.host('gateway');
  const node = await network.run(joinCluster({ runtime, listen: 'gateway:1', server: { metrics: true } }));
  const service = jobs.implement({
    run,
    async *watch(request) {
      yield 'first';
      yield run(request);
    },
  });
  const worker = { seeds: ['gateway:1'], tags: { role: 'worker' }, services: [service] };
  await network.run(joinCluster({ ...worker, runtime: network.host('worker') }));
  const logger = { debug() {}, info() {}, warn() {}, error() {} };
  const gateway = new HttpGateway(node, { runtime, logger }).routes('/', jobs.methods, { run: true, watch: true });
  function send(path, init = {}, runsNetwork = true) {
    const outcome = gateway
      .fetch(new Request(`http://gateway${path}`, init))
      .then(async (response) => [response.status, await response.text()]);
    return runsNetwork ? network.run(outcome) : outcome;
  }
  const counts = () =>
    [...metricsText(node.server).matchAll(/^http_server_request_duration_seconds_count\{(.*)\} (\d+)/gm)].map(
      ([, labels, count]) => `${[...labels.matchAll(/"(.*?)"/g)].map(([, value]) => value).join(' ')}: ${count}`,
    );
  return { network, node, gateway, send, counts };
}
