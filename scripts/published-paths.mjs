// The folders of dist keep the names that they had in 0.4.0, because a program can import types from them, as in `rpcnet/dist/pool/broadcast`.
/** By folder of src. A subfolder comes before its parent. */
const PUBLISHED = {
  'transports/certs': 'certs',
  'rpc/wire/type-layout': 'layout',
  'rpc/wire': 'wire',
  'rpc/threads': 'threads',
  'rpc/retry': 'retry',
  'rpc/meters': 'meters',
  'rpc/engine': 'call',
  'observability/opentelemetry': 'opentelemetry',
  'observability/monitoring': 'monitoring',
  'observability/live-page': 'page',
  'gateways/models': 'models',
  'gateways/http': 'http',
  'cluster/swim': 'swim',
  'cluster/pool': 'pool',
  'cluster/ownership': 'cluster/keys',
  'cluster/handoff': 'handoff',
  'cluster/failure-detector': 'detector',
  'base/util': 'util',
  'base/system': 'system',
  'base/interfaces': 'ports',
  'base/errors': 'errors',
};

/** The files that have moved out of their published folder. */
const PUBLISHED_FILES = { 'base/http/one-at-a-time': 'rpc/one-at-a-time' };

/** Returns the path in dist for a path in src: `call/lane` for `rpc/engine/lane`. */
export function publishedPath(path) {
  const file = Object.keys(PUBLISHED_FILES).find((name) => path === name || path.startsWith(`${name}.`));
  if (file !== undefined) return PUBLISHED_FILES[file] + path.slice(file.length);
  const folder = Object.keys(PUBLISHED).find((name) => path.startsWith(`${name}/`));
  return folder === undefined ? path : PUBLISHED[folder] + path.slice(folder.length);
}
