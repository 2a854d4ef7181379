import cluster from 'node:cluster';
import { RpcError } from '../../src/base/errors/rpc-error.ts';
import type { Logger } from '../../src/base/interfaces/environment.ts';
import { startGateway } from '../../src/gateways/models/gateway/gateway.ts';
import { exposeServer } from '../../src/gateways/models/worker/expose.ts';
import { serveModel } from '../../src/gateways/models/worker/serve-model.ts';
import { type JoinOptions, joinCluster } from '../../src/node/join-cluster.ts';
import { Server } from '../../src/node/server.ts';
import type { Identity } from '../../src/transports/certs/load-identity.ts';
import { tlsTransport } from '../../src/transports/tls/tls-transport.ts';
import { scenarioInput } from './child-scenario.ts';

/** What a test hands to this script. */
export interface ForkedNodeInput {
  readonly start: keyof typeof STARTS;
  readonly options: Pick<JoinOptions, 'listen' | 'admin' | 'nodeId' | 'seeds' | 'server'> & {
    readonly identity: Identity;
  };
}

/** What a worker prints: each warning, and once how its start has ended. */
export interface ForkedNodeReport {
  readonly pid: number;
  readonly warning?: string;
  readonly error?: string;
  readonly address?: string;
  readonly gossipAddress?: string;
  readonly adminAddress?: string;
  readonly nodeId?: string;
  readonly url?: string;
}

/** Forks a worker of `node:cluster` for each line of standard input. Each starts a node, whose method `Test.pid` returns its process id. */
const { start, options: given } = scenarioInput() as ForkedNodeInput;

const print = (report: object): void => console.log(JSON.stringify({ pid: process.pid, ...report }));
const ignore = (): void => undefined;
const warn = (warning: string): void => print({ warning });
const logger: Logger = { debug: ignore, info: ignore, warn, error: warn };
const options = { ...given, server: { ...given.server, logger } };

const STARTS = {
  joinCluster: (): Promise<Started> => joinCluster(options),
  serveModel: (): Promise<Started> => serveModel({ ...options, name: 'echo', generate: () => [] }),
  // The node's own seed stands for a model server that does not respond.
  exposeServer: (): Promise<Started> => exposeServer(`http://${options.seeds?.[0]}`, options),
  async startGateway(): Promise<Started> {
    const { node, url } = await startGateway({ ...options, http: '127.0.0.1:0' });
    return { server: node.server, url };
  },
  async enableCluster(): Promise<Started> {
    const server = new Server({ ...options.identity, ...options.server });
    await server.listen('127.0.0.1:0');
    await server.enableCluster();
    return { server };
  },
  /** With a transport that knows neither `exclusive` nor `isShared`. */
  customTransport(): Promise<Started> {
    const inner = tlsTransport();
    const listen: typeof inner.listen = async ({ exclusive: _, ...known }) => {
      const listener = await inner.listen(known);
      return { address: listener.address, close: () => listener.close() };
    };
    return joinCluster({ ...options, server: { logger, transport: { ...inner, listen } } });
  },
};

interface Started {
  readonly server: Server;
  readonly url?: string;
}

if (cluster.isPrimary) {
  process.stdin.on('data', (lines: Buffer) => {
    for (const _ of lines) cluster.fork();
  });
} else {
  try {
    const { server, url } = await STARTS[start]();
    server.registerRaw('Test.pid', () => Buffer.from(String(process.pid)));
    const nodeId = server.cluster?.localNodeId() ?? '';
    const gossipAddress = server.cluster?.node(nodeId)?.gossipAddress;
    print({ address: server.address, adminAddress: server.adminAddress, gossipAddress, nodeId, url });
  } catch (thrown) {
    const { code, message } = RpcError.from(thrown);
    print({ error: `${code}: ${message}` });
  }
}
