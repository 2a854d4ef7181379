/**
 * The tags and the service by which a node announces its model server. `src/gateways/models` sets
 * them and routes by them, and operators' tools read them.
 */

/** The service by which gateways call model servers. */
export const MODEL_SERVICE = 'ModelServer';
/**
 * A worker has the tag `model:NAME` for each of its models. The statistics of a model are reported
 * under the same name.
 */
export const MODEL_TAG_PREFIX = 'model:';
/**
 * A worker has the tag `path:PATH` for each HTTP path that was configured for it, except the three
 * standard paths for chats, completions and embeddings.
 */
export const PATH_TAG_PREFIX = 'path:';
/**
 * A worker has the tag `idempotent:PATH` for each of its paths whose requests are safe to repeat.
 */
export const IDEMPOTENT_TAG_PREFIX = 'idempotent:';
/** The tag with the `host:port` of the model server behind a sidecar. */
export const SERVER_TAG = 'modelServer';
/** The tag that says why a server is not ready. */
export const FAULT_TAG = 'modelServerFault';
/** The tag of a worker whose server cannot be reached, and has sent nothing for ten seconds. */
export const SERVER_GONE_TAG = 'modelServerGone';
/** The tag of a worker that gets requests only while no other worker has a free slot. */
export const FALLBACK_TAG = 'modelServerFallback';
/**
 * The tag of a worker whose model server is known to continue a partial assistant message at the
 * end of a chat.
 */
export const CONTINUES_TEXT_TAG = 'continuesText';
/**
 * The tag whose value is `vllm` or `sglang` for these two servers. It arrives with the tags of the
 * models, whereas a gateway may send requests before it has fetched the worker's model list.
 */
export const SERVER_KIND_TAG = 'modelServerKind';

/**
 * Whether an entry in the statistics of services is for a model or a path. The calls of such an
 * entry are also counted under {@link MODEL_SERVICE}.
 */
export function isModelRow(name: string): boolean {
  return name.startsWith(MODEL_TAG_PREFIX) || name.startsWith(PATH_TAG_PREFIX);
}

/** Whether the model server with these tags is a regular server and not a fallback. */
export function isMainServer(tags: Readonly<Record<string, string>>): boolean {
  return !(FALLBACK_TAG in tags);
}
