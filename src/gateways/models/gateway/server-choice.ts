import { RpcError } from '../../../base/errors/rpc-error.ts';
import type { ModelBody } from '../dialects/model-body.ts';
import { needsModels } from '../dialects/routes.ts';
import type { Catalog, ModelPool, PathPool } from './catalog.ts';

/** What {@link chooseServers} needs to know about a request to an inference route. */
export interface InferenceRequest {
  readonly path: string;
  readonly bytes: Buffer;
  /** The parsed body, or the reason why it cannot be read. */
  readonly body: ModelBody | RpcError;
  /** The servers that explicitly expose the request's path, if any do. */
  readonly listed: PathPool | undefined;
}

/**
 * The servers that a request goes to, or the reason why it goes to none. A provisional choice may
 * change once the model lists that are being fetched have arrived.
 */
export type ServerChoice = { readonly isProvisional?: boolean } & (
  | {
      readonly kind: 'model';
      readonly pool: ModelPool;
      readonly body: ModelBody;
      readonly fallback: PathPool | undefined;
    }
  | { readonly kind: 'path'; readonly pool: PathPool }
  | { readonly kind: 'unknownModel'; readonly model: unknown }
  | { readonly kind: 'unreadable'; readonly error: RpcError }
);

type KnownServers = Pick<Catalog, 'models' | 'poolOf' | 'serversOf'>;

/**
 * Chooses the servers for an inference request. Normally these are the servers of the request's
 * model. Servers that explicitly expose the request's path are used in three cases:
 *
 * - The request names no model. Any of these servers may get it.
 * - The model is unknown. Only servers without models may get the request.
 * - The model is known, but its servers turn out to lack the route. For this case, the result has
 *   the servers without models as its `fallback`.
 */
export function chooseServers(request: InferenceRequest, catalog: KnownServers): ServerChoice {
  const { path, body, listed } = request;
  if (body instanceof RpcError) return chooseForUnreadable(request, body, catalog);
  if (listed && !body.model) return { kind: 'path', pool: listed };

  const model =
    (body.model === undefined || body.model === '') && !needsModels(path) ? soleModelName(catalog) : body.model;
  const pool = typeof model === 'string' ? catalog.poolOf(model) : undefined;
  const fallbackPool = listed && catalog.serversOf(path, 'withoutModels');
  if (pool) return { kind: 'model', pool, body, fallback: fallbackPool };

  const isProvisional = typeof model === 'string';
  return fallbackPool
    ? { kind: 'path', pool: fallbackPool, isProvisional }
    : { kind: 'unknownModel', model, isProvisional };
}

/**
 * Chooses the servers for a body that the gateway cannot parse. A server that explicitly exposes
 * the path may accept any body. However, malformed JSON may still name a model, and must not reach
 * the server of a different model.
 */
function chooseForUnreadable(
  { path, bytes, listed }: InferenceRequest,
  error: RpcError,
  catalog: KnownServers,
): ServerChoice {
  if (listed === undefined) return { kind: 'unreadable', error };
  const mayNameOtherModel = catalog.models.length > 1 && /^\s*\{/u.test(bytes.toString('utf8', 0, 200));
  const pool = mayNameOtherModel ? catalog.serversOf(path, 'withoutModels') : listed;
  return pool ? { kind: 'path', pool, isProvisional: true } : { kind: 'unreadable', error, isProvisional: true };
}

function soleModelName({ models }: KnownServers): string | undefined {
  return models.length === 1 ? models[0]?.name : undefined;
}
