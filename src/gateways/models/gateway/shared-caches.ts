// Only vLLM and SGLang keep a prefix cache for each owner of API keys. At any other server, timing
// and token counts tell one owner how another's prompt begins. So with several owners, such a
// server gets no prompts unless the operator allows it. This file says so to operators and clients.
import { RpcError } from '../../../base/errors/rpc-error.ts';
import type { Logger } from '../../../base/interfaces/environment.ts';
import { keepRecent } from '../../../base/util/lists.ts';
import { isMainServer, MODEL_SERVICE } from '../../../cluster/admin/model-tags.ts';
import type { Tags } from '../../../gossip/swim/node-info.ts';
import type { TagFilterInput } from '../../../pool/routing/tag-filter.ts';
import { isServing, type Worker } from '../../../pool/routing/worker.ts';
import type { WorkerRegistry } from '../../../pool/workers/worker-registry.ts';
import type { ServerKind } from '../relay/offers.ts';
import { RequestError } from '../relay/openai-error.ts';
import { serverNames } from '../relay/relay-method.ts';
import { namesText } from '../upstream/server-log.ts';
import type { Catalog } from './catalog.ts';
import { kindAt } from './key-isolation.ts';

/** The servers of a gateway, and what they offer. */
export interface KnownServers {
  readonly registry: WorkerRegistry;
  readonly catalog: Catalog;
}

/**
 * Narrows a request's servers to the kinds that keep its prompt apart. While those servers are
 * down, the request waits for them, as it does in any pool.
 * @throws RequestError with status 503 if only other servers are known
 */
export function separatingServers(
  filter: TagFilterInput,
  kinds: readonly ServerKind[],
  { registry, catalog }: KnownServers,
): TagFilterInput {
  if (kinds.length === 0) throw sharedCacheError('This route cannot keep the cached prompts of API keys apart');
  const narrowFilter = catalog.narrowToKinds(filter, kinds);
  if (catalog.hasServer(narrowFilter)) return narrowFilter;
  if (registry.poolOf(filter).matching.some(({ tags }) => isReady(tags))) throw sharedCacheError(REASON);
  return narrowFilter;
}

/**
 * Returns the error with which a gateway without a cluster refuses to start: if none of its servers
 * may get prompts, or if a fallback may not. Other mixed pools start, because a server beside vLLM
 * may compute only embeddings.
 */
export function findUnusableServers(known: KnownServers): RpcError | undefined {
  const sharingServers = sharingServersOf(known);
  const hasOnlySharingServers = sharingServers.length === known.registry.workers().length;
  if (!hasOnlySharingServers && sharingServers.every(({ tags }) => isMainServer(tags))) return undefined;
  const names = namesText(sharingServers.map((worker) => serverNames(worker).server));
  return new RpcError('FAILED_PRECONDITION', `${REASON}, so ${names} would get no prompts. ${ADVICE}`);
}

/** Warns once about each model server that gets no prompts. */
export function warnOfSharedCaches(known: KnownServers, logger: Logger): void {
  const warnedServers = new Map<string, true>();
  const warnIfNeeded = (): void => {
    for (const worker of sharingServersOf(known)) {
      const serverFields = serverNames(worker);
      if (warnedServers.has(serverFields.server)) continue;
      keepRecent(warnedServers, { key: serverFields.server, value: true, limit: MAX_WARNED_SERVERS });
      logger.warn(`this server gets no prompts. ${REASON}. ${ADVICE}`, serverFields);
    }
  };
  warnIfNeeded();
  known.registry.subscribe(warnIfNeeded);
}

/** A server's kind is known only once the server is ready. */
function sharingServersOf({ registry, catalog }: KnownServers): readonly Worker[] {
  return registry.poolOf(isReady).matching.filter((worker) => catalog.offersAt(worker).hasModels && !kindAt(worker));
}

function isReady(tags: Tags): boolean {
  return isServing(tags, MODEL_SERVICE);
}

function sharedCacheError(reason: string): RequestError {
  return new RequestError(503, 'shared_cache', { message: `${reason}. ${ADVICE}` });
}

const REASON = 'Only vLLM and SGLang keep the cached prompts of API keys apart';
/** Plain `--shared-cache` is not advised, because it also removes the salts at vLLM and SGLang. */
const ADVICE = 'To let the keys share the caches of other servers, give the gateway --shared-cache=others';
const MAX_WARNED_SERVERS = 10_000;
