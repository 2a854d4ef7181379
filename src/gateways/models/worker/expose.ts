import type { Logger } from '../../../base/interfaces/environment.ts';
import { onAbort } from '../../../base/util/abort.ts';
import { parseAddress } from '../../../base/util/address.ts';
import type { AllowUndefined } from '../../../base/util/allow-undefined.ts';
import { MODEL_SERVICE, MODEL_TAG, SERVER_TAG } from '../../../cluster/admin/model-tags.ts';
import type { Tags } from '../../../cluster/swim/node-info.ts';
import { type ClusterNode, joinCluster } from '../../../node/join-cluster.ts';
import { abortError } from '../../../rpc/client/outgoing-call.ts';
import { warnOnce } from '../../../rpc/mistakes.ts';
import { resolveRuntime } from '../../../rpc/runtime.ts';
import { HandlerContext } from '../../../rpc/server/handler-context.ts';
import type { CallContext } from '../../../rpc/service.ts';
import { ThrottledLog } from '../../../rpc/throttled-log.ts';
import { type ModelNodeOptions, nodeOptions, showModels } from '../model-node.ts';
import { listMethod, ollamaStatusMethod } from '../relay/model-list.ts';
import { Offers } from '../relay/offers.ts';
import { type RelayedRequest, relayMethod, relayService, slotlessMethod, VERBATIM_KEY } from '../relay/relay-method.ts';
import { ModelServer } from '../upstream/model-server.ts';
import { namesText, SILENT, warnOfRefusedKey } from '../upstream/server-log.ts';
import type { ServerState } from '../upstream/server-watch.ts';
import type { UpstreamCall } from '../upstream/upstream-call.ts';

/** How an HTTP server becomes a worker, besides the options of `joinCluster`. */
export interface ExposeOptions extends ModelNodeOptions {
  /**
   * The path that is asked every second. The server gets requests while it responds with 2xx.
   * Default `/v1/models`.
   */
  readonly health?: string;
  /**
   * How many requests the server gets at once, from all gateways. Default: `total_slots` of
   * llama.cpp's `/props`, else no limit.
   */
  readonly capacity?: number | 'auto';
  /**
   * Whether the server gets requests only while no other server with the model has a free slot.
   * Default false.
   */
  readonly fallback?: boolean;
  /**
   * The only paths that are passed on. `{name}` stands for one segment, and a last `*` for
   * everything below. `default` stands for all inference routes, and is the default.
   */
  readonly paths?: readonly string[];
  /**
   * Paths whose requests are safe to repeat at another server, whatever their method. They count
   * among `paths`. Default: none.
   */
  readonly idempotentPaths?: readonly string[];
  /**
   * The models that the server gets requests for, each as `NAME` or `PUBLIC=OWN`. Default: those
   * that its `/v1/models` lists.
   */
  readonly models?: readonly string[];
  /** Sent to the server as a bearer token, in place of the client's. */
  readonly apiKey?: string;
  /**
   * Gets a line when the server becomes ready, at the level `info`, and warnings when it does not.
   * Default: the logger of the node.
   */
  readonly logger?: Logger;
}

/**
 * Makes the HTTP server at a URL a worker, for the gateways of `startGateway`. The server need not
 * run yet. Closing the node finishes its requests.
 *
 * A server that answers nothing for ten seconds gets new requests only if no other one can take
 * them. The models of one server share its slots, which the metrics of this node report: the
 * servers of a model are `count(rpcnet_service_capacity{rpc_service="model:NAME"} > 0)`.
 *
 * @throws RpcError as `joinCluster`
 *
 * @example
 * await exposeServer('http://127.0.0.1:8000', { seeds: ['10.0.0.1:4001'], capacity: 16 });
 */
export async function exposeServer(
  url: string | URL,
  options: AllowUndefined<ExposeOptions> = {},
): Promise<ClusterNode> {
  const join = nodeOptions(options, OWN_OPTIONS);
  const { capacity } = options;
  const server = new ModelServer(url, options);
  const handle = (request: RelayedRequest, context: CallContext): UpstreamCall => relay(server, request, context);
  const service = relayService(handle);
  const node = await joinCluster({
    ...join,
    initialHealth: 'NOT_SERVING',
    tags: { ...server.fixedTags, ...join.tags },
    services: [{ ...service, ...(capacity !== undefined && { capacity }) }, ...(join.services ?? [])],
  });
  node.server.registerMethod({
    kind: 'unary',
    method: listMethod,
    handle: (request) => server.list(request),
    isAlwaysTaken: true,
  });
  node.server.registerMethod({ kind: 'serverStreaming', method: slotlessMethod, handle });
  node.server.registerMethod({
    kind: 'unary',
    method: ollamaStatusMethod,
    handle: (path) => server.ollamaStatus(path),
    isAlwaysTaken: true,
  });
  if (join.initialHealth !== undefined)
    warnOnce(
      node.server.runtime.logger,
      'the option initialHealth has no effect in exposeServer, which asks the server: leave it out',
    );
  node.server.addCloseTask('connection to the model server', () => server.close());
  showModels(node);
  follow(
    server,
    node,
    resolveRuntime({ runtime: node.server.runtime, ...(options.logger && { logger: options.logger }) }).logger,
  );
  return node;
}

function relay(server: ModelServer, request: RelayedRequest, context: CallContext): UpstreamCall {
  let leaveSignal: (() => void) | undefined;
  const call = server.relay(request, {
    isVerbatim: context.metadata[VERBATIM_KEY] !== undefined,
    onEnd: () => leaveSignal?.(),
  });
  // An interceptor may pass a context of its own.
  if (context instanceof HandlerContext) context.whenAborted((error) => call.cancel(error));
  else leaveSignal = onAbort(context.signal, () => call.cancel(abortError(relayMethod.name, context.signal)));
  return call;
}

/** Keeps the health, the tags and the capacity of a node those of its server. */
function follow(server: ModelServer, { cluster, server: own }: ClusterNode, logger: Logger): void {
  const local = cluster.node(cluster.localNodeId());
  const { host, port } = parseAddress(local?.address ?? '') ?? {};
  // The servers behind the tunnels to one machine differ only in the forwarded port.
  const name = server.upstream.nameOn(host) + (port === parseAddress(own.address ?? '')?.port ? '' : `@${port}`);
  let before: { readonly state?: ServerState; readonly tags: Tags } = { tags: {} };
  cluster.setTag(SERVER_TAG, name);
  const onChange = (state: ServerState, all: Tags): void => {
    const { fault, slots } = state;
    // A gateway of commit 2dc8f708 sends chats to every worker with the tag of their model, so this
    // one names its models only in its list.
    const tags = server.hasOnlyOtherRoutes
      ? Object.fromEntries(Object.entries(all).filter(([key]) => !key.startsWith(MODEL_TAG)))
      : all;
    for (const key of Object.keys(before.tags)) if (!(key in tags)) cluster.removeTag(key);
    cluster.updateTags(tags);
    if (slots !== undefined && slots !== before.state?.slots) own.setCapacity(MODEL_SERVICE, slots);
    own.health.set('', fault === undefined ? 'SERVING' : 'NOT_SERVING');
    logChange(state, before.state, { server: name, logger });
    before = { state, tags };
  };
  const { clock } = own.runtime;
  const throttled = new ThrottledLog({ clock, logger });
  const onKeyRefused = (status: number): void => warnOfRefusedKey(throttled, { server: name, node: undefined }, status);
  void server.watch(clock, { ...local?.tags, [SERVER_TAG]: name }, { onChange, onKeyRefused });
}

/** A change in the details of a model gets no line. */
function logChange(
  state: ServerState,
  before: ServerState | undefined,
  { server, logger }: { server: string; logger: Logger },
): void {
  const { fault, isSilent, models, listed } = state;
  const hasSameNames = String(listed?.map(({ name }) => name)) === String(before?.listed?.map(({ name }) => name));
  const wasReady = before !== undefined && before.fault === undefined && !before.isSilent;
  if (isSilent && !before?.isSilent) logger.warn(`the server ${SILENT}`, { server });
  else if (fault !== undefined && fault !== before?.fault)
    logger.warn('the server gets no requests until it is ready', { server, reason: fault });
  else if (fault === undefined && !isSilent && !(wasReady && hasSameNames))
    logger.info('the server is ready', { server, models: namesText(models.map(({ name }) => name)) });
  if (!hasSameNames) warnOfUnlisted(state, server, logger);
}

/** Only a warning, because some servers take any name. */
function warnOfUnlisted({ models, listed }: ServerState, server: string, logger: Logger): void {
  if (listed === undefined) return;
  const offers = new Offers(listed);
  const unlisted = models.map(({ ownName }) => ownName).filter((name) => offers.find(name) === undefined);
  if (unlisted.length === 0) return;
  const fields = { server, model: namesText(unlisted), listed: namesText(listed.map(({ name }) => name)) ?? 'none' };
  logger.warn(
    'the server does not list this model: check its name, or rename a listed one with --model PUBLIC=OWN',
    fields,
  );
}

const OWN_OPTIONS: Readonly<Record<Exclude<keyof ExposeOptions, keyof ModelNodeOptions>, true>> = {
  health: true,
  capacity: true,
  fallback: true,
  paths: true,
  idempotentPaths: true,
  models: true,
  apiKey: true,
  logger: true,
};
