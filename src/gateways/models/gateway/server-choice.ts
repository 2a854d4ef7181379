import { RpcError } from '../../../base/errors/rpc-error.ts';
import type { ModelBody } from '../dialects/model-body.ts';
import { needsModels } from '../dialects/routes.ts';
import type { Catalog, ModelPool, PathPool } from './catalog.ts';

/** What the choice of servers needs to know of a request to an inference route. */
export interface InferenceRequest {
  readonly path: string;
  readonly bytes: Buffer;
  /** The parsed body, or the reason why it cannot be read. */
  readonly body: ModelBody | RpcError;
  /** The servers that have listed the path. */
  readonly listed: PathPool | undefined;
}

/**
 * Where a request goes. A provisional choice may change when the lists of models that are being
 * fetched have arrived.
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
 * A request goes to the servers of its model. A server that has listed the path takes it if it
 * names no model. One without models also takes it if its model is unknown, or as the `fallback` if
 * none of the model's servers has the route.
 */
export function chooseServers(request: InferenceRequest, catalog: KnownServers): ServerChoice {
  const { path, body, listed } = request;
  if (body instanceof RpcError) return chooseForUnreadable(request, body, catalog);
  if (listed && !body.model) return { kind: 'path', pool: listed };

  const model = (body.model === undefined || body.model === '') && !needsModels(path) ? onlyModel(catalog) : body.model;
  const pool = typeof model === 'string' ? catalog.poolOf(model) : undefined;
  const fallback = listed && catalog.serversOf(path, 'withoutModels');
  if (pool) return { kind: 'model', pool, body, fallback };

  const isProvisional = typeof model === 'string';
  return fallback ? { kind: 'path', pool: fallback, isProvisional } : { kind: 'unknownModel', model, isProvisional };
}

/**
 * A server that has listed the path may take any body. But broken JSON may name a model, so no
 * server of another model may get it.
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

function onlyModel({ models }: KnownServers): string | undefined {
  return models.length === 1 ? models[0]?.name : undefined;
}
