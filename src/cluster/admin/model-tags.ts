/**
 * The names by which a node announces its model server. `src/gateways/models` sets and routes by
 * them, and operators' tools read them.
 */

/** The service by which gateways call model servers. */
export const MODEL_SERVICE = 'ModelServer';
/**
 * A worker has the tag `model:NAME` for each of its models. That is also the name of the model's
 * row for operators.
 */
export const MODEL_TAG = 'model:';
/**
 * A worker has the tag `path:PATH` for each path that it was given by name, except the three of
 * chats, completions and embeddings.
 */
export const PATH_TAG = 'path:';
/**
 * A worker has the tag `idempotent:PATH` for each of its paths whose requests are safe to repeat.
 */
export const IDEMPOTENT_TAG = 'idempotent:';
/** The tag with the `host:port` of a sidecar's server. */
export const SERVER_TAG = 'modelServer';
/** The tag that says why a server is not ready. */
export const FAULT_TAG = 'modelServerFault';
/** The tag of a worker whose server cannot be reached, and has sent nothing for ten seconds. */
export const GONE_TAG = 'modelServerGone';
/** The tag of a worker that gets requests only while no other one has a free slot. */
export const FALLBACK_TAG = 'modelServerFallback';
/** The tag of a worker that is known to continue a last assistant message. */
export const CONTINUES_TAG = 'continuesText';

/**
 * Whether a row of the services is that of a model or a path. Its calls are in the row of
 * {@link MODEL_SERVICE} too.
 */
export function isModelRow(name: string): boolean {
  return name.startsWith(MODEL_TAG) || name.startsWith(PATH_TAG);
}

/** Whether the model server with these tags is no fallback. */
export function isMainServer(tags: Readonly<Record<string, string>>): boolean {
  return !(FALLBACK_TAG in tags);
}
