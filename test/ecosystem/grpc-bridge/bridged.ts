// A real cluster and real grpc-js programs on either side of examples/grpc-bridge.
import type { TestContext } from 'node:test';
import { promisify } from 'node:util';
import * as grpc from '@grpc/grpc-js';
import { createDevelopmentCertificates, type ServiceRegistration } from 'rpcnet';
import { joinCluster } from 'rpcnet/cluster';
import { type Bridge, loadBridge } from '../../../examples/grpc-bridge/bridge.ts';
import { callGrpc } from '../../../examples/grpc-bridge/call-grpc.ts';
import { accountsMethods } from '../../../examples/grpc-bridge/generated/accounts/index.ts';
import { definition, PROTO_FILE } from '../../../examples/grpc-bridge/old-service.ts';
import { type ServeOptions, serveGrpc } from '../../../examples/grpc-bridge/serve-grpc.ts';
import { eventually } from '../../support/cluster-nodes.ts';

export const { ca, node } = await createDevelopmentCertificates();
export const TRACE = { traceparent: `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01`, tracestate: 'shop=1' };

/** A service as the bridge and as a gRPC program know it. */
export interface Definitions {
  readonly bridge: Bridge;
  readonly definition: grpc.ServiceDefinition;
}

export const ACCOUNTS: Definitions = { bridge: loadBridge(PROTO_FILE, 'bank.Accounts', accountsMethods), definition };

/** Starts a caller, and a worker for each service. */
export async function startCluster(t: TestContext, services: readonly ServiceRegistration[]) {
  const identity = { ...node, ca: ca.cert };
  const logger = { debug() {}, info() {}, warn() {}, error() {} };
  const options = { identity, server: { logger }, listen: '127.0.0.1:0', closeOnSignal: false };
  const caller = await joinCluster(options);
  t.after(() => caller.close({ graceMs: 0 }));
  const workers = [];
  for (const service of services) {
    const seeds = [caller.server.address];
    const worker = await joinCluster({ ...options, seeds, tags: { role: 'worker' }, services: [service] });
    t.after(() => worker.close({ graceMs: 0 }));
    workers.push(worker);
  }
  return { caller, workers };
}

/** Puts a gRPC service behind two workers, so that a retry would have somewhere to go. */
export async function startGrpcService(
  t: TestContext,
  handlers: grpc.UntypedServiceImplementation,
  { bridge, definition } = ACCOUNTS,
) {
  const server = new grpc.Server();
  server.addService(definition, handlers);
  const port = await promisify(server.bindAsync.bind(server))('127.0.0.1:0', grpc.ServerCredentials.createInsecure());
  t.after(() => server.forceShutdown());
  const client = new grpc.Client(`127.0.0.1:${port}`, grpc.credentials.createInsecure());
  t.after(() => client.close());
  const logged: string[] = [];
  const service = callGrpc(bridge, client, (_method, error) => logged.push(error.message));
  const { caller } = await startCluster(t, [service, service]);
  return { caller, server, logged };
}

/** Starts the bridge for gRPC callers, and returns a gRPC client that retries as such clients commonly do. */
export async function startGrpcCaller(
  t: TestContext,
  channel,
  { bridge, definition, expose }: Definitions & Partial<ServeOptions> = ACCOUNTS,
) {
  const logged: string[] = [];
  const onError = (_method: string, error: Error) => logged.push(error.message);
  const listener = await serveGrpc(bridge, channel, { port: 0, expose, onError });
  t.after(() => listener.close(0));
  const connect = (credentials = grpc.credentials.createInsecure(), options = {}) => {
    const Client = grpc.makeClientConstructor(definition, 'Service');
    const config = { 'grpc.service_config': JSON.stringify(RETRIES), ...options };
    const client = new Client(`127.0.0.1:${listener.port}`, credentials, config);
    t.after(() => client.close());
    return client;
  };
  return { client: connect(), connect, listener, logged };
}

const RETRIES = {
  methodConfig: [
    {
      name: [{}],
      retryPolicy: {
        maxAttempts: 2,
        initialBackoff: '0.01s',
        maxBackoff: '0.01s',
        backoffMultiplier: 1,
        retryableStatusCodes: ['UNAVAILABLE', 'RESOURCE_EXHAUSTED'],
      },
    },
  ],
};

/** Makes a unary call with a gRPC client. */
export function ask(client, method: string, ...args: unknown[]) {
  return promisify(client[method]).call(client, ...args);
}

/** Reads a stream to its end, and keeps the items that came before an error. */
export async function readAll<T>(stream: AsyncIterable<T>) {
  const items: T[] = [];
  try {
    for await (const item of stream) items.push(item);
    return { items };
  } catch (error) {
    return { items, error };
  }
}

/** A stream that is far larger than all buffers on its way. */
export class LongStream {
  static readonly LENGTH = 1_000;
  written = 0;

  *[Symbol.iterator]() {
    const note = 'x'.repeat(64 * 1_024);
    while (this.written < LongStream.LENGTH) yield { cents: BigInt(this.written++), note };
  }

  /** Resolves when the writer has stood still for half a second. */
  async stall(): Promise<void> {
    let last = 0;
    let since = performance.now();
    await eventually('the writer stops', () => {
      if (this.written !== last) since = performance.now();
      last = this.written;
      return last > 0 && performance.now() - since > 500;
    });
  }
}
