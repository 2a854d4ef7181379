import { BlockList, isIP } from 'node:net';
import { type ClusterNode, type JoinOptions, joinCluster } from '../cluster/join-cluster.ts';
import { expectAddress } from '../cluster/options.ts';
import { expectInteger, invalidArgument, invalidSecret } from '../errors/expect.ts';
import { changedError, RpcError } from '../errors/rpc-error.ts';
import { Drain } from '../http/drain.ts';
import type { Logger } from '../ports/environment.ts';
import { oneAtATime } from '../rpc/one-at-a-time.ts';
import { resolveRuntime } from '../rpc/runtime.ts';
import { type CloseOptions, expectCloseOptions } from '../rpc/server.ts';
import { IN_PROCESS } from '../rpc/server-options.ts';
import { ThrottledLog } from '../rpc/throttled-log.ts';
import { createMemoryNetwork } from '../transports/memory/memory-network.ts';
import { formatAddress } from '../util/address.ts';
import { waitFor } from '../util/wait.ts';
import { type ApiKey, ApiKeys } from './api-keys.ts';
import { Catalog, type Declared } from './catalog.ts';
import { Cors } from './cors.ts';
import { DirectServer } from './direct-server.ts';
import { GatewayHttp } from './gateway-http.ts';
import { parseModelNames } from './model-list.ts';
import { DEFAULT_MAX_BODY_BYTES, expectPaths, type ModelNodeOptions, nodeOptions } from './model-node.ts';
import { ModelRouter, type RouterSettings } from './model-router.ts';
import { ModelServer } from './model-server.ts';
import { ServerLog } from './server-log.ts';

/** How a gateway serves its pool, besides the options of `joinCluster`. */
export interface GatewayOptions extends ModelNodeOptions {
  /**
   * The URLs of model servers that the gateway calls itself. Without `listen` and `seeds`, it then joins no cluster: it needs no
   * certificates, and opens no port but that for HTTP. Default: none.
   */
  readonly servers?: readonly (string | URL)[];
  /** How many requests each of the `servers` gets at once from this gateway. Default: the slots of llama.cpp, else no limit. */
  readonly capacity?: number | 'auto';
  /** The path that each of the `servers` is asked every second. Default `/v1/models`. */
  readonly health?: string;
  /** Sent to the `servers` as a bearer token, in place of the client's. */
  readonly serverApiKey?: string;
  /** The origins of web pages that may call the gateway, besides those on loopback; `*` is any. Default: none. */
  readonly cors?: readonly string[];
  /** `host:port` for HTTP. Any other host than loopback needs `apiKeys` or `open`. Default `127.0.0.1:8080`. */
  readonly http?: string;
  /** Clients must send one of these, as a bearer token or as `x-api-key`. Default: none is needed, and their `Authorization` is passed on. */
  readonly apiKeys?: readonly ApiKey[];
  /**
   * Gets a line for each request and each server that becomes ready, at the level `info`, and warnings about moves and sick servers.
   * Default: the logger of the node.
   */
  readonly logger?: Logger;
  /** Serves everybody who reaches the address, without keys. Default false. */
  readonly open?: boolean;
  /**
   * Whether another server continues a streamed text when its server dies. All servers must be able to continue a last assistant message:
   * one that ignores it begins a second answer. Default false.
   *
   * The gateway appends the text with `continue_final_message`, lowers `max_tokens` and `min_tokens`, keeps the first `id`, and corrects `usage`. It counts
   * chunks as tokens, which is too few if a server merges them. The next server may split the text into other tokens, so the rest can
   * differ from what the first would have written.
   */
  readonly resume?: boolean;
  /** How long a request may take, with its wait for a slot. Default 0: until its client leaves. */
  readonly timeoutMs?: number;
  /** A stream leaves a server that sends only comments and pings for this long, also before its first token. Default 0: never. */
  readonly stallMs?: number;
  /**
   * Models whose requests wait for a worker although none has had them yet, for pools that scale from zero. They are also the models of
   * `servers` that list none. `PUBLIC=OWN` renames a model of all servers.
   */
  readonly models?: readonly string[];
  /**
   * The only paths that are passed to the `servers`, where `default` stands for all inference routes. Requests for them wait for a worker
   * too. Paths that sidecars expose need not be named here.
   */
  readonly paths?: readonly string[];
}

/** A gateway that runs. */
export interface ModelGateway extends AsyncDisposable {
  /** The base URL for OpenAI clients, such as `http://127.0.0.1:8080/v1`. */
  readonly url: string;
  readonly node: ClusterNode;
  /** The names of the models that it takes requests for now. */
  readonly models: readonly string[];
  /** Takes no more requests, finishes those that it has, and leaves the cluster. After `graceMs`, streams end with an error event. */
  close(options?: CloseOptions): Promise<void>;
}

/**
 * Serves the models of its `servers`, and of the workers of its cluster, at one address. It waits up to two seconds for the first health
 * checks of its `servers`.
 *
 * A stream ends with `[DONE]` or an error event. Three servers at most run one request. A model stays known for ten minutes after its last server has gone.
 *
 * @throws RpcError `INVALID_ARGUMENT` for a wrong option, `ALREADY_EXISTS` when a port is in use, otherwise as `joinCluster`
 *
 * @example
 * const gateway = await startGateway({ servers: ['http://10.0.0.5:8000', 'http://10.0.0.6:8000'] });
 * const openai = new OpenAI({ baseURL: gateway.url, apiKey: 'none' });
 */
export async function startGateway(options: GatewayOptions = {}): Promise<ModelGateway> {
  const join = nodeOptions(options, OWN_OPTIONS);
  const { address, keys, cors, declared, servers, routing } = readOptions(options);
  const node = await joinCluster(servers.length > 0 && join.listen === undefined && !join.seeds?.length ? withoutNetwork(join) : join);
  const { runtime, settings } = node.server;
  const { clock } = runtime;
  const { logger } = resolveRuntime({ runtime, ...(options.logger && { logger: options.logger }) });
  const log = { clock, logger, throttled: new ThrottledLog({ clock, logger }) };
  const catalog = new Catalog(node.workers, clock, declared);
  const http = new GatewayHttp(new ModelRouter(node, catalog, routing), { keys, cors, log, maxBufferedBytes: settings.maxBufferedBytes });
  const drain = new Drain(runtime);
  new ServerLog(logger, routing.resume).follow(node.workers.registry);
  const checks = Promise.all(servers.map((server) => new DirectServer(server, node, options.capacity).start()));
  await waitFor(
    checks.then(() => catalog.settled()),
    { clock, ms: FIRST_CHECK_MS },
  );
  const listener = oneAtATime((request, response) => void http.serve(request, response, drain.begin(response)));
  const bound = await drain.listen(address, listener).catch(async (error: RpcError) => {
    await node.close({ graceMs: 0 });
    throw error.code === 'ALREADY_EXISTS' ? changedError(error, { message: `The port of ${address} is in use: ${OTHER_PORT}` }) : error;
  });
  const atSignal = join.closeOnSignal || {};
  node.server.onClose(() => drain.close(atSignal.graceMs));
  const close = async (closeOptions: CloseOptions = atSignal): Promise<void> => {
    expectCloseOptions('', closeOptions);
    await Promise.all([drain.close(closeOptions.graceMs), node.close(closeOptions)]);
  };
  return {
    url: `http://${bound}/v1`,
    node,
    get models() {
      return catalog.models.map(({ name }) => name);
    },
    close,
    [Symbol.asyncDispose]: close,
  };
}

interface GatewaySettings {
  readonly address: string;
  readonly keys: ApiKeys;
  readonly cors: Cors;
  readonly declared: Declared;
  readonly servers: readonly ModelServer[];
  readonly routing: RouterSettings;
}

/** @throws RpcError `INVALID_ARGUMENT` */
function readOptions(options: GatewayOptions): GatewaySettings {
  const { http: address = '127.0.0.1:8080', apiKeys = [], open = false, resume = false, paths = [], servers: urls = [] } = options;
  const { timeoutMs = 0, stallMs = 0, maxBodyBytes = DEFAULT_MAX_BODY_BYTES, capacity, health, serverApiKey: apiKey } = options;
  const { host, port } = expectAddress('http', address);
  for (const [name, value] of Object.entries({ open, resume }))
    if (typeof value !== 'boolean') throw invalidArgument(name, 'true or false', value);
  for (const [name, value] of Object.entries({ timeoutMs, stallMs })) expectInteger(name, value, 0);
  expectPaths('paths', paths);
  if (!Array.isArray(urls)) throw invalidSecret('servers', 'a list of URLs');
  if (urls.length === 0 && (capacity ?? health) !== undefined)
    throw new RpcError('INVALID_ARGUMENT', 'The option capacity and the option health need the option servers. A sidecar has its own');
  const models = parseModelNames(options.models ?? []);
  const fallbackModels = models.map((model) => ({ ...model, name: model.ownName }));
  const servers = urls.map(
    (url) => new ModelServer(url, { capacity, health, apiKey, fallbackModels, paths: paths[0] ? paths : undefined }),
  );
  const takesLoopback = ['localhost', '127.0.0.1', '::1', '0.0.0.0', '::'].includes(host);
  const names = servers.map(({ upstream }) => upstream.nameOn(takesLoopback ? host : undefined));
  if (names.includes(formatAddress(host, port)))
    throw new RpcError('INVALID_ARGUMENT', `A server has the gateway's port ${port}: ${OTHER_PORT}`);
  const twice = servers.map(({ upstream }) => upstream.nameOn(undefined)).find((name, index, all) => all.indexOf(name) < index);
  if (twice !== undefined) throw new RpcError('INVALID_ARGUMENT', `The server ${twice} is given twice: give each server once`);
  const keys = new ApiKeys(apiKeys);
  if (keys.isEmpty && !open) expectLoopback(host);
  const routing = { resume, maxBodyBytes, timeoutMs, stallMs };
  return { address, keys, cors: new Cors(options.cors ?? []), declared: { models, paths }, servers, routing };
}

/** The options of a node that is alone on a network in memory. */
function withoutNetwork(join: JoinOptions): JoinOptions {
  if (join.runtime !== undefined) return join;
  const system = resolveRuntime({});
  const network = createMemoryNetwork({ clock: system.clock, random: system.random });
  const transport = network.transport({ certificate: { commonName: 'gateway' } });
  const runtime = { ...system, transport, datagrams: network.datagrams(), identity: { cert: IN_PROCESS, key: IN_PROCESS, ca: IN_PROCESS } };
  const admin = process.env.RPCNET_ADMIN;
  return { nodeId: 'gateway', ...(admin && { admin }), ...join, runtime };
}

/** @throws RpcError `INVALID_ARGUMENT` */
function expectLoopback(host: string): void {
  const loopback = new BlockList();
  loopback.addSubnet('127.0.0.0', 8);
  loopback.addAddress('::1', 'ipv6');
  const isLocal = host === 'localhost' || (isIP(host) !== 0 && loopback.check(host, isIP(host) === 6 ? 'ipv6' : 'ipv4'));
  if (isLocal) return;
  const advice = 'Give it API keys (apiKeys or RPCNET_API_KEYS), or say that it is open (--open)';
  throw new RpcError('INVALID_ARGUMENT', `On ${host}, everybody who reaches the gateway could use its models. ${advice}`);
}

const FIRST_CHECK_MS = 2_000;
const OTHER_PORT = 'choose another address with the option http';
const OWN_OPTIONS: Readonly<Record<Exclude<keyof GatewayOptions, keyof ModelNodeOptions>, true>> = {
  servers: true,
  capacity: true,
  health: true,
  serverApiKey: true,
  cors: true,
  http: true,
  apiKeys: true,
  logger: true,
  open: true,
  resume: true,
  timeoutMs: true,
  stallMs: true,
  models: true,
  paths: true,
};
