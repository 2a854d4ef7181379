import { BlockList, isIP } from 'node:net';
import { type ClusterNode, joinCluster } from '../cluster/join-cluster.ts';
import { expectAddress } from '../cluster/options.ts';
import { expectInteger, invalidArgument } from '../errors/expect.ts';
import { RpcError } from '../errors/rpc-error.ts';
import { Drain } from '../http/drain.ts';
import type { Logger } from '../ports/environment.ts';
import { oneAtATime } from '../rpc/one-at-a-time.ts';
import { resolveRuntime } from '../rpc/runtime.ts';
import { type CloseOptions, expectCloseOptions } from '../rpc/server.ts';
import { type ApiKey, ApiKeys } from './api-keys.ts';
import { Catalog } from './catalog.ts';
import { DEFAULT_MAX_BODY_BYTES, expectModels, expectPaths, type ModelNodeOptions, nodeOptions } from './model-node.ts';
import { ModelRouter } from './model-router.ts';
import { MODEL_TAG, PATH_TAG } from './relay-method.ts';
import { ServerLog } from './server-log.ts';

/** How a gateway serves its pool, besides the options of `joinCluster`. */
export interface GatewayOptions extends ModelNodeOptions {
  /** `host:port` for HTTP. Any other host than loopback needs `apiKeys` or `open`. Default `127.0.0.1:8080`. */
  readonly http?: string;
  /** Clients must send one of these as a bearer token. Default: none is needed, and their `Authorization` is passed on. */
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
  /** Models whose requests wait for a worker although none has had them yet, for pools that scale from zero. */
  readonly models?: readonly string[];
  /** The same for other paths. Those that workers expose need not be named here. */
  readonly paths?: readonly string[];
}

/** A gateway that runs. */
export interface ModelGateway extends AsyncDisposable {
  /** The base URL for OpenAI clients, such as `http://127.0.0.1:8080/v1`. */
  readonly url: string;
  readonly node: ClusterNode;
  /** Takes no more requests, finishes those that it has, and leaves the cluster. After `graceMs`, streams end with an error event. */
  close(options?: CloseOptions): Promise<void>;
}

/**
 * Joins a cluster, and serves the models of its workers with the OpenAI API.
 *
 * A stream ends with `[DONE]` or an error event. Three servers at most run one request. A model stays known for ten minutes after its last server has gone.
 *
 * @throws RpcError `INVALID_ARGUMENT` for a wrong option, `ALREADY_EXISTS` when a port is in use, otherwise as `joinCluster`
 *
 * @example
 * const gateway = await startGateway({ listen: '10.0.0.1:4001', resume: true });
 * const openai = new OpenAI({ baseURL: gateway.url, apiKey: 'none' });
 */
export async function startGateway(options: GatewayOptions = {}): Promise<ModelGateway> {
  const join = nodeOptions(options, OWN_OPTIONS);
  const { http: address = '127.0.0.1:8080', apiKeys = [], open = false, resume = false, models = [], paths = [] } = options;
  const { timeoutMs = 0, stallMs = 0, maxBodyBytes = DEFAULT_MAX_BODY_BYTES } = options;
  const { host } = expectAddress('http', address);
  for (const [name, value] of Object.entries({ open, resume }))
    if (typeof value !== 'boolean') throw invalidArgument(name, 'true or false', value);
  for (const [name, value] of Object.entries({ timeoutMs, stallMs })) expectInteger(name, value, 0);
  expectModels(models);
  expectPaths('paths', paths);
  const keys = new ApiKeys(apiKeys);
  if (keys.isEmpty && !open) expectLoopback(host);
  const node = await joinCluster(join);
  const declared = [...models.map((model) => MODEL_TAG + model), ...paths.map((path) => PATH_TAG + path)];
  const catalog = new Catalog(node.workers.registry, node.server.runtime.clock, declared);
  const { logger } = resolveRuntime({ runtime: node.server.runtime, ...(options.logger && { logger: options.logger }) });
  const serverLog = new ServerLog(logger, resume);
  for (const worker of node.workers.registry.workers()) serverLog.note({ kind: 'workerJoined', worker });
  node.workers.registry.subscribe((event) => serverLog.note(event));
  const router = new ModelRouter(node, catalog, { keys, logger, resume, maxBodyBytes, timeoutMs, stallMs });
  const drain = new Drain(node.server.runtime);
  const listener = oneAtATime((request, response) => void router.serve(request, response, drain.begin(response)));
  const bound = await drain.listen(address, listener).catch(async (error: unknown) => {
    await node.close({ graceMs: 0 });
    throw error;
  });
  const atSignal = join.closeOnSignal || {};
  node.server.onClose(() => drain.close(atSignal.graceMs));
  const close = async (closeOptions: CloseOptions = atSignal): Promise<void> => {
    expectCloseOptions('', closeOptions);
    await Promise.all([drain.close(closeOptions.graceMs), node.close(closeOptions)]);
  };
  return { url: `http://${bound}/v1`, node, close, [Symbol.asyncDispose]: close };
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

const OWN_OPTIONS: Readonly<Record<Exclude<keyof GatewayOptions, keyof ModelNodeOptions>, true>> = {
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
