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
    const server = new application.Server(identity);
    resources.push(server);
    const refusal = { code: 'FAILED_PRECONDITION', message: /Echo\.echo .* Install one copy of rpcnet/ };
    assert.throws(() => server.register(service), refusal);
    assert.throws(() => server.registerMethod(service.methods[0]), refusal);
  },

  async nodes() {
    // The copy that was loaded first handles the process's signals for the nodes of both copies.
    const { caller } = await startCluster();
    const node = await dependency.joinCluster({ identity, listen: '127.0.0.1:0', seeds: [caller.server.address] });
    resources.push(node);
    await checkCalls(echo.client(node.workers.channel()));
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
