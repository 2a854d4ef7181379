// Runs one scenario in a process that has loaded two copies of the package:
//   node main.mjs APPLICATION_COPY DEPENDENCY_COPY SCENARIO
// The application's copy runs the nodes. The other copy belongs to one of its dependencies.
import assert from 'node:assert/strict';
import { defineEcho, handler, loadCopy } from './service.mjs';

const [applicationFolder, dependencyFolder, scenario] = process.argv.slice(2);
const application = await loadCopy(applicationFolder);
const dependency = await loadCopy(dependencyFolder);
const certificates = await application.createDevelopmentCertificates();
const identity = { ...certificates.node, ca: certificates.ca.cert };
const echo = defineEcho(application);
const interceptors = [(next) => (call) => next({ ...call })];
const resources = [];

const scenarios = {
  async service() {
    const { caller } = await startCluster(defineEcho(dependency).implement(handler));
    await checkCalls(defineEcho(dependency).client(dependency.intercept(caller.workers.channel(), interceptors)));
  },

  async codec() {
    const codec = { encode: (bytes, writer) => dependency.writeBytes(writer, bytes), decode: dependency.readBytes };
    const method = { ...dependency.rawMethod('Bytes.echo', 'unary'), request: codec, response: codec };
    const methods = [{ kind: 'unary', method, handle: (bytes) => bytes }];
    const { caller } = await startCluster({ name: 'Bytes', methods });
    // Short and long values use different methods of the other copy's reader.
    for (const length of [8, 1_000, 100_000]) {
      const bytes = Uint8Array.from({ length }, (_, index) => index);
      assert.deepEqual(await caller.workers.channel().unary(method, bytes), bytes);
    }
  },

  async batched() {
    const batchHandler = dependency.batched({ maxItems: 2, maxWaitMs: 1 }, (texts) => texts);
    const { client } = await startCluster(echo.implement({ ...handler, echo: batchHandler }));
    await checkCalls(client);
  },

  async threaded() {
    const module = new URL('./service.mjs', import.meta.url);
    const service = dependency.threaded(defineEcho(dependency), module, { data: dependencyFolder });
    const { client } = await startCluster(service);
    await checkCalls(client);
    await assert.rejects(client.echo('too long'), { code: 'INVALID_ARGUMENT' });
    // Leaving the stream cancels its handler in the thread.
    for await (const index of client.count(1e9)) if (index === 2) break;
    await checkCalls(client);
  },

  async gateway() {
    const { caller } = await startCluster();
    const gateway = new dependency.HttpGateway(caller).route('/echo', echo.methods.echo);
    resources.push(gateway);
    const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '"hello"' };
    const response = await fetch(`http://${await gateway.listen('127.0.0.1:0')}/echo`, request);
    assert.equal(await response.json(), 'hello');
  },

  async clusterClient() {
    const { caller } = await startCluster();
    const workers = new dependency.ClusterClient(new dependency.WorkerRegistry(caller.cluster));
    resources.push(workers);
    await checkCalls(echo.client(workers.channel()));
  },

  async ejection() {
    const { caller } = await startCluster();
    const fail = () => Promise.reject(new application.RpcError('UNAVAILABLE', 'The worker is sick'));
    const seeds = [caller.server.address];
    const services = [echo.implement({ echo: fail, count: fail })];
    const sick = { identity, nodeId: 'sick', listen: '127.0.0.1:0', seeds, tags: { role: 'worker' }, services };
    resources.push(await application.joinCluster(sick));
    const workers = new dependency.ClusterClient(new application.WorkerRegistry(caller.cluster, 'roundRobin'));
    resources.push(workers);
    while (workers.stats().ejectedWorkers.length === 0)
      assert.equal(await echo.client(workers.channel()).echo('hello', { idempotent: true }), 'hello');
    assert.deepEqual(
      caller.server.serviceMeters.demand().flatMap(({ avoided = [] }) => avoided),
      ['sick'],
    );
  },

  async nodes() {
    // The copy that was loaded first handles the process's signals for the nodes of both copies.
    const { caller } = await startCluster();
    const node = await dependency.joinCluster({ identity, listen: '127.0.0.1:0', seeds: [caller.server.address] });
    resources.push(node);
    await checkCalls(echo.client(node.workers.channel()));
  },

  async telemetry() {
    dependency.traceRpcNet();
    const producer = dependency.rpcNetMetrics();
    const { worker, client } = await startCluster();
    await checkCalls(client);
    const { metrics } = (await producer.collect()).resourceMetrics.scopeMetrics[0];
    const { dataPoints } = metrics.find(({ descriptor }) => descriptor.name === 'rpc.server.call.duration');
    assert.deepEqual(
      dataPoints.map(({ value }) => value.count),
      [1, 1],
    );
    assert.match(dependency.metricsText(worker.server), /^rpc_server_call_duration_seconds_count.*Echo\.echo.* 1$/m);
  },
};

await scenarios[scenario]();
for (const resource of resources.reverse()) await resource.close();
console.log('done');

async function startCluster(service = echo.implement(handler)) {
  const options = { identity, listen: '127.0.0.1:0', server: { metrics: true, interceptors } };
  const caller = await application.joinCluster(options);
  const seeds = [caller.server.address];
  const worker = await application.joinCluster({ ...options, seeds, tags: { role: 'worker' }, services: [service] });
  resources.push(caller, worker);
  return { caller, worker, client: echo.client(caller.workers.channel()) };
}

async function checkCalls(client) {
  assert.equal(await client.echo('hello'), 'hello');
  const items = [];
  for await (const item of client.count(3)) items.push(item);
  assert.deepEqual(items, [0, 1, 2]);
}
