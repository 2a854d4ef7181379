// What the snippets of the guide take for granted. guide-snippets.test.ts compiles this folder in a user's project.
import { subscribe } from 'node:diagnostics_channel';
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { hostname } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import * as rpcnet from 'rpcnet';
import * as clusters from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { checkToken, userOf } from './authentication.js';
import { ComputeClient, computeService } from './generated/compute/index.js';
import { DatabaseClient, databaseService } from './generated/database/index.js';
import { DocumentsClient, documentsService } from './generated/documents/index.js';
import { embeddingService } from './generated/embedding/index.js';
import { GreetingClient, greetingService } from './generated/greeting/index.js';
import { InferenceClient, type InferenceHandler, inferenceService } from './generated/inference/index.js';
import { shopService } from './generated/shop/index.js';
import { SupplierClient, supplierService } from './generated/supplier/index.js';
import { webMethods as inferenceMethods } from './generated/web/index.js';
import { limitCalls } from './limit.js';
import { logCalls } from './logging.js';
import { retry } from './retry.js';

const pem = (name: string) => readFile(`certs/${name}.pem`, 'utf8');
const identity = { cert: await pem('test_cert'), key: await pem('test_key'), ca: await pem('ca_cert') };
const passOn: rpcnet.Interceptor = (next) => next;
const computed = { taskId: '', result: new Uint8Array(), workerLabel: 'worker' };
let context: rpcnet.CallContext;

const handler: InferenceHandler = {
  complete({ prompt }, given) {
    context = given;
    return prompt;
  },
  async *generate() {
    yield { sequence: 1, text: 'Hello\n' };
  },
};

const services = [
  inferenceService(handler),
  greetingService({ greet: (name) => `Hello, ${name}!` }),
  databaseService({
    async *scan() {
      yield { id: 1 };
    },
  }),
  documentsService({ render: (id) => id }),
  supplierService({ get: (id) => id, stock: () => ({ cost: 1 }), rate: () => 1 }),
  computeService({ processTask: () => computed, upload: () => computed, chat: (messages) => messages, async *watch() {} }),
];

/** Starts a gateway, two workers and a server that is in no cluster. */
export async function createScene() {
  const options = {
    profile: 'local',
    closeOnSignal: false,
    services,
    server: { clientAuth: 'request', health: true, reflection: true },
  } as const;
  const node = await clusters.joinCluster(options);
  const address = node.server.address as string;
  const seeds = [address];
  const pool = await Promise.all([1, 2].map(() => clusters.joinCluster({ ...options, seeds, tags: { role: 'worker' } })));
  for (const { server } of [node, ...pool])
    for (const name of ['Compute.digest', 'Cache.clear', 'Shop.buy']) server.registerRaw(name, (bytes) => bytes);
  const server = new rpcnet.Server(identity);
  await server.listen('127.0.0.1:0');
  const { cluster, workers } = node;
  const [inference, supplier, request] = [node.client(InferenceClient), node.client(SupplierClient), { prompt: 'Hi' }];
  await inference.complete(request);
  return {
    ...{ ...rpcnet, ...clusters, ...identity, subscribe, readFile, createServer, hostname, sleep },
    ...{
      ComputeClient,
      GreetingClient,
      InferenceClient,
      inferenceMethods,
      inferenceService,
      embeddingService,
      documentsService,
      shopService,
    },
    ...{ node, cluster, workers, server, address, seeds, services, handler, context, inference, request },
    ...{ checkToken, userOf, limitCalls, logCalls, retry, eachAttempt: passOn, eachCall: passOn, users: new Map<string, string>() },
    ...{ orders: supplier, warehouse: supplier, bank: supplier, id: '7', userId: 'ada', customerId: 'acme' },
    ...{ bytes: new Uint8Array(1), order: new Uint8Array(1), failedNodeIds: ['worker-9'], show: (_: unknown) => undefined },
    registry: workers.registry,
    client: new rpcnet.Client(address, identity),
    greeting: node.client(GreetingClient),
    documents: node.client(DocumentsClient),
    gateway: new HttpGateway(workers.channel()),
    http: createServer(),
    error: rpcnet.RpcError.from(await supplier.get(7 as never).catch((error) => error)),
    model: { load: async () => undefined },
    database: node.client(DatabaseClient),
    query: {},
    token: async () => 'token',
    tenantOf: async (token: string | undefined) => token ?? '',
    renderFor: (tenant: string | undefined, id: string) => `${tenant} ${id}`,
    callYourself: (to: string) => rpcnet.Client.connect(to, identity),
    closeScene: () => Promise.all([node, ...pool, server].map((part) => part.close({ graceMs: 0 }))),
  };
}
