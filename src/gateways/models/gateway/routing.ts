// What a gateway and a pool's `fetch` share: their options, and the parts that route a request.

import { expectInteger, invalidArgument } from '../../../base/errors/expect.ts';
import type { Logger } from '../../../base/interfaces/environment.ts';
import { resolveRuntime } from '../../../rpc/runtime.ts';
import { ThrottledLog } from '../../../rpc/throttled-log.ts';
import { DEFAULT_MAX_BODY_BYTES, expectPaths } from '../model-node.ts';
import { parseModelNames } from '../relay/model-list.ts';
import { ServerLog } from '../upstream/server-log.ts';
import { Catalog, type Declared } from './catalog.ts';
import { ModelRouter, type RouterHost, type RouterSettings } from './model-router.ts';
import type { GatewayLog } from './request-record.ts';
import { warnOfUnknownSlots } from './setup-warnings.ts';

/** How requests go to the servers of a pool; every one optional. */
export interface RoutingOptions {
  /**
   * Whether another server continues a streamed text when its server dies. All servers must be able
   * to continue a last assistant message: one that ignores it begins a second answer. Default
   * false.
   *
   * The gateway appends the text with `continue_final_message`, lowers `max_tokens` and
   * `min_tokens`, keeps the first `id`, and corrects `usage`. It counts chunks as tokens, which is
   * too few if a server merges them. The next server may split the text into other tokens, so the
   * rest can differ from what the first would have written.
   */
  readonly resume?: boolean;
  /** How long a request may take, with its wait for a slot. Default 0: until its client leaves. */
  readonly timeoutMs?: number;
  /**
   * A stream leaves a server that sends only comments and pings for this long, also before its
   * first token. Default 0: never.
   */
  readonly stallMs?: number;
  /**
   * Models whose requests wait for a worker although none has had them yet, for pools that scale
   * from zero. They are also the models of a gateway's own `servers` that list none. `PUBLIC=OWN`
   * renames a model of all servers; name `OWN` too to keep both names.
   */
  readonly models?: readonly string[];
  /**
   * Paths whose requests wait for a worker in the same way. Those that sidecars expose need not be
   * named here. For a gateway's own `servers` they are the only paths, and `default` stands for all
   * inference routes.
   */
  readonly paths?: readonly string[];
  /**
   * Gets a line for each request and each server that becomes ready, at the level `info`, and
   * warnings about moves and sick servers. Default: the logger of the node.
   */
  readonly logger?: Logger;
  /** The largest body of a request, in bytes. Raise it at the sidecars too. Default 32 MiB. */
  readonly maxBodyBytes?: number;
}

/** {@link RoutingOptions} that were checked. */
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
  if (typeof resume !== 'boolean') throw invalidArgument('resume', 'true or false', resume);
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
