// The options and the routing components that `startGateway` and `poolFetch` have in common.

import { expectBooleans, expectInteger } from '../../../base/errors/expect.ts';
import type { Logger } from '../../../base/interfaces/environment.ts';
import { resolveRuntime } from '../../../rpc/runtime/runtime.ts';
import { ThrottledLog } from '../../../rpc/runtime/throttled-log.ts';
import { DEFAULT_MAX_BODY_BYTES, expectPaths } from '../model-node.ts';
import { parseModelNames } from '../relay/model-list.ts';
import { ServerLog } from '../upstream/server-log.ts';
import { Catalog, type Declared } from './catalog.ts';
import { ModelRouter, type RouterHost, type RouterSettings } from './model-router.ts';
import type { GatewayLog } from './request-record.ts';
import { warnOfUnknownSlots } from './setup-warnings.ts';

/**
 * Options that control how requests are routed to the servers of a pool. All of them are optional.
 */
export interface RoutingOptions {
  /**
   * Whether another server continues a streamed text when its server dies. All servers must be able
   * to continue a final assistant message, because a server that ignores the message starts a
   * second reply. Default false.
   *
   * The gateway appends the text so far with `continue_final_message`, lowers `max_tokens` and
   * `min_tokens`, keeps the first `id`, and corrects `usage`. It counts each chunk as one token,
   * which is too low if a server puts several tokens into a chunk. The next server may tokenize the
   * text differently, so the rest can differ from what the first server would have generated.
   */
  readonly resume?: boolean;
  /**
   * How long a request may take, including its wait for a free slot. Default 0: until its client
   * disconnects.
   */
  readonly timeoutMs?: number;
  /**
   * A server counts as failed if it sends nothing but comments and pings on a stream for this long,
   * even before the first token. Default 0: never.
   */
  readonly stallMs?: number;
  /**
   * Models that the gateway accepts before any worker has offered them, for pools that scale from
   * zero. Requests for these models wait for a worker. If one of the gateway's own `servers` lists
   * no models, it is assumed to have these. `PUBLIC=OWN` exposes the model `OWN` of all servers as
   * `PUBLIC`; add `OWN` to the list as well to keep both names.
   */
  readonly models?: readonly string[];
  /**
   * Paths that the gateway accepts before any worker exposes them. Requests for these paths wait
   * for a worker. Paths that sidecars expose need not be listed here. The gateway's own `servers`
   * get requests only for the paths in this list, in which `default` stands for all inference
   * routes.
   */
  readonly paths?: readonly string[];
  /**
   * Receives a line at the level `info` for each request and for each server that becomes ready,
   * and warnings about failovers and unhealthy servers. Default: the logger of the node.
   */
  readonly logger?: Logger;
  /**
   * The maximum size of a request body, in bytes. If you raise it, raise it for the sidecars too.
   * Default 32 MiB.
   */
  readonly maxBodyBytes?: number;
}

/** {@link RoutingOptions} after validation, with the defaults filled in. */
export interface RoutingSettings extends RouterSettings {
  readonly declared: Declared;
  readonly logger: Logger | undefined;
}

/** @throws RpcError `INVALID_ARGUMENT` */
export function readRoutingOptions(options: RoutingOptions): RoutingSettings {
  const {
    resume = false,
    timeoutMs = 0,
    stallMs = 0,
    maxBodyBytes = DEFAULT_MAX_BODY_BYTES,
    models = [],
    paths = [],
    logger,
  } = options;
  expectBooleans({ resume });
  for (const [name, value] of Object.entries({ timeoutMs, stallMs })) expectInteger(name, value, 0);
  expectInteger('maxBodyBytes', maxBodyBytes, 1);
  expectPaths('paths', paths);
  return { resume, timeoutMs, stallMs, maxBodyBytes, logger, declared: { models: parseModelNames(models), paths } };
}

/** The parts that route the requests of one node. */
export interface Routing {
  readonly catalog: Catalog;
  readonly router: ModelRouter;
  readonly log: GatewayLog;
}

export function createRouting(node: RouterHost, settings: RoutingSettings): Routing {
  const { clock, logger } = resolveRuntime({
    runtime: node.server.runtime,
    ...(settings.logger && { logger: settings.logger }),
  });
  const catalog = new Catalog(node.workers, clock, settings.declared);
  new ServerLog(logger, settings.resume).follow(node.workers.registry);
  warnOfUnknownSlots(node.workers.registry, catalog, logger);
  return {
    catalog,
    router: new ModelRouter(node, catalog, settings),
    log: { clock, logger, throttled: new ThrottledLog({ clock, logger }) },
  };
}

export const ROUTING_OPTIONS: Readonly<Record<keyof RoutingOptions, true>> = {
  resume: true,
  timeoutMs: true,
  stallMs: true,
  models: true,
  paths: true,
  logger: true,
  maxBodyBytes: true,
};
