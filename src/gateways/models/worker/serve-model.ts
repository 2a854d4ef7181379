import { expectText } from '../../../base/errors/expect.ts';
import { RpcError } from '../../../base/errors/rpc-error.ts';
import type { AllowUndefined } from '../../../base/util/allow-undefined.ts';
import { CONTINUES_TEXT_TAG, MODEL_TAG_PREFIX } from '../../../cluster/admin/model-tags.ts';
import { type ClusterNode, joinCluster } from '../../../node/join-cluster.ts';
import type { ServiceRegistration } from '../../../rpc/services/service.ts';
import { threaded } from '../../../rpc/threads/threaded.ts';
import { CHAT_PATH } from '../dialects/routes.ts';
import { type ModelNodeOptions, nodeOptions, showModels } from '../model-node.ts';
import { type RelayedRequest, slotlessMethod, unlistedPath } from '../relay/relay-method.ts';
import { type Generate, modelService } from './model-service.ts';

/**
 * The options of `serveModel`, which include those of `joinCluster`. Set either `generate` or
 * `module`.
 */
export interface ServeModelOptions extends ModelNodeOptions {
  /** The name that clients pass as `model`. */
  readonly name: string;
  /**
   * The generator that produces replies. It runs on the main event loop, so it should await its
   * tokens instead of computing them.
   */
  readonly generate?: Generate;
  /**
   * A module that runs in worker threads, and whose default export is `modelService(generate)`. The
   * worker becomes ready when the module has loaded.
   */
  readonly module?: URL | string;
  /** How many threads load the `module`. Default 1. */
  readonly threads?: number;
  /** How many concurrent requests the model gets. Default: one, or one for each thread. */
  readonly capacity?: number | 'auto';
}

/**
 * Joins a cluster as the worker of a chat model, for the gateways of `startGateway`.
 * @throws RpcError as `joinCluster` and `threaded`
 *
 * @example
 * await serveModel({ seeds: ['10.0.0.1:4001'], name: 'smol', module: new URL('./model.js', import.meta.url) });
 */
export async function serveModel(options: AllowUndefined<ServeModelOptions>): Promise<ClusterNode> {
  const joinOptions = nodeOptions(options, SERVE_OPTION_NAMES);
  const { name, threads = 1, capacity = threads } = options;
  expectText('name', name);
  const node = await joinCluster({
    ...joinOptions,
    tags: { role: 'worker', [MODEL_TAG_PREFIX + name]: '', [CONTINUES_TEXT_TAG]: '', ...joinOptions.tags },
    services: [{ ...serviceOf(options as ServeModelOptions), capacity }, ...(joinOptions.services ?? [])],
  });
  node.server.registerMethod({ kind: 'serverStreaming', method: slotlessMethod, handle: refuseRoute });
  showModels(node);
  return node;
}

/**
 * Rejects every call of `slotlessMethod`, because a chat model has no route that runs without a
 * slot. The method exists so that such a request is rejected immediately, instead of first waiting
 * for a slot.
 */
function refuseRoute({ target }: RelayedRequest): never {
  throw unlistedPath(target.split('?', 1)[0] as string, [CHAT_PATH]);
}

function serviceOf({ generate, module, threads }: ServeModelOptions): ServiceRegistration {
  if (generate !== undefined && module === undefined && threads === undefined) return modelService(generate);
  if (generate === undefined && module !== undefined)
    return threaded(
      modelService(() => []),
      module,
      { threads: threads ?? 1 },
    );
  throw new RpcError('INVALID_ARGUMENT', 'A model needs either generate, or a module that runs in threads');
}

const SERVE_OPTION_NAMES: Readonly<Record<Exclude<keyof ServeModelOptions, keyof ModelNodeOptions>, true>> = {
  name: true,
  generate: true,
  module: true,
  threads: true,
  capacity: true,
};
